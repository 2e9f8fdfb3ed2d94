package cluster

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/raftfsm"
)

// TestRemoteLogFindsTheLeader checks that commands reach the shard's leader despite a wrong hint, and that only migration commands are
// accepted.
func TestRemoteLogFindsTheLeader(t *testing.T) { inSimulatedTime(t, testRemoteLogFindsTheLeader) }

func testRemoteLogFindsTheLeader(t *testing.T, w *testNetwork) {
	nodes := w.startCluster(1, 3)
	ctx := context.Background()
	w.eventually("the cluster converges", func() bool { return w.converged(nodes...) && len(nodes[0].currentMetadata().Nodes) == 3 })
	from := nodes[0]
	if from.shardLog(1) != nil {
		from = nodes[1] // a follower
	}
	w.eventually("the follower has the metadata", func() bool { return from.currentMetadata().Shard(1) != nil })
	log := control.RemoteLog{Shard: 1, Client: from.client, View: from.meta.Load().View, Patience: 5 * time.Second,
		Local:  func(uint32) control.ShardLog { return nil },
		Leader: func(uint32) metadata.NodeID { return from.self.ID }} // a wrong hint
	slots := []keyspace.SlotRange{{From: 1, To: 2}}
	replies, err := log.Propose(ctx, [][][]byte{command.SlotsArgs(command.SlotsState, 1, 1, slots), command.SlotsArgs(command.SlotsState, 1, 0, slots)})
	if err != nil || len(replies) != 2 || replies[0].FirstNumber() != 2 || !errors.Is(replies[1].Err(), keyspace.ErrStale) {
		t.Errorf("want one success and one ErrStale, got %+v, %v", replies, err)
	}
	large := command.ImportArgs(keyspace.ImportHead{Migration: 1, Attempt: 1, Entry: 1}, make([]byte, (90<<20)/long.RaceFactor)) // a large request in any case
	w.eventually("a large record is refused by the leader", func() bool {                                                        // storing it may cost the leadership, whose lease is short here
		replies, err := log.Propose(ctx, [][][]byte{large})
		return err == nil && len(replies) == 1 && replies[0].Error != ""
	})
	if _, err := log.Propose(ctx, [][][]byte{clustertest.Args("SET", "a", "1")}); err == nil {
		t.Error("a client command was accepted")
	}
	log.Shard, log.Patience = 9, 50*time.Millisecond
	if _, err := log.Propose(ctx, [][][]byte{command.SlotsArgs(command.SlotsState, 1, 1, slots)}); !errors.Is(err, raftfsm.ErrNotLeader) {
		t.Error(err)
	}
	response := httptest.NewRecorder()
	nodes[2].local.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodPost, "/v1/log/x", nil))
	if response.Code != http.StatusBadRequest {
		t.Errorf("a non-numeric shard ID: got the status %d, want %d", response.Code, http.StatusBadRequest)
	}
}
