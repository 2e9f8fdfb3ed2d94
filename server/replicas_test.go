package server

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/node"
)

// oldDocument returns a modified copy of the cluster metadata, like an old version that a node sees while it replays the
// meta group's log.
func oldDocument(t *testing.T, m *node.Member, change func(*metadata.Cluster)) *metadata.View {
	t.Helper()
	text, err := json.Marshal(m.View().Metadata)
	if err != nil {
		t.Fatal(err)
	}
	var d metadata.Cluster
	if err := json.Unmarshal(text, &d); err != nil {
		t.Fatal(err)
	}
	change(&d)
	return metadata.NewView(&d)
}

// TestOutdatedMetadataIsNotActedOn checks that a restarted node neither removes a replica nor bootstraps a Raft group because of an
// outdated version of the cluster metadata.
func TestOutdatedMetadataIsNotActedOn(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("SET a 1", "+OK\r\n")
	m := ts.host.Node.Member
	stranger := metadata.NodeID("00000000000000000000000000000000000000ff")
	m.CloseGone(context.Background(), oldDocument(t, m, func(d *metadata.Cluster) {
		d.Nodes = append(d.Nodes, metadata.Node{ID: stranger, State: metadata.NodeUp})
		d.Shards[0].Replicas = []metadata.NodeID{stranger}
	}))
	c.Must("GET a", "$1\r\n1\r\n")
	if err := m.OpenAll(context.Background(), oldDocument(t, m, func(d *metadata.Cluster) {
		unborn := d.Shards[0]
		unborn.ID, unborn.Born, unborn.Slots = 2, false, nil
		d.Shards = append(d.Shards, unborn)
	})); err != nil {
		t.Fatal(err)
	}
	if ts.host.Node.Shard(2) != nil {
		t.Error("a shard was bootstrapped from outdated metadata")
	}
}

// TestOutdatedMetadataOpensExistingShard checks that a node whose metadata still lists a shard as not yet bootstrapped opens its
// existing replica at startup, instead of bootstrapping it again. If opening were deferred, a damaged shard would not fail the start.
func TestOutdatedMetadataOpensExistingShard(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("SET a 1", "+OK\r\n")
	m := ts.host.Node.Member
	born := func(v *metadata.View) bool { return v.Shard(1).Born }
	if _, err := m.Meta.Load().Wait(background.Shortly(t.Context(), servertest.Timeout), born); err != nil {
		t.Fatal(err)
	}
	m.Stop()
	m.Following.Wait() // the background loop would open the shard too
	m.Founding.Clear() // and may not have cleared the record of the first bootstrap yet
	old := oldDocument(t, m, func(d *metadata.Cluster) { d.Shards[0].Born = false })
	if err := ts.host.Node.CloseShard(t.Context(), ts.host.Node.Shard(1)); err != nil {
		t.Fatal(err)
	}
	if err := m.OpenAll(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	if ts.host.Node.Shard(1) == nil {
		t.Fatal("the shard was not opened")
	}
	if _, founding := m.Founding.Load(uint32(1)); founding {
		t.Error("the shard was bootstrapped again")
	}
}

// TestRoutingDoesNotWaitForReplicas checks that changes of the cluster metadata reach the routing table while opening or closing a
// replica is blocked.
func TestRoutingDoesNotWaitForReplicas(t *testing.T) {
	t.Parallel()
	ts := start(t)
	m := ts.host.Node.Member
	ts.host.Node.Opening.Lock() // as if a shard were being closed
	defer ts.host.Node.Opening.Unlock()
	if err := os.Mkdir(m.FolderOf(7), 0o700); err != nil { // a shard that is waiting to be opened
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(m.FolderOf(7)) }()
	for i := range 3 {
		v, err := m.Meta.Load().Do(t.Context(), metadata.AddShards{Count: 1})
		if err != nil {
			t.Fatal(err)
		}
		servertest.Eventually(t, fmt.Sprint("change ", i, " is known to sessions"), func() bool {
			r := ts.host.Node.Routing.Load()
			return r.View != nil && r.View.Metadata.Version >= v.Metadata.Version
		})
	}
}

// TestReplicasDirectiveIsCapped checks that replicas 7 and replicas 9, which earlier releases accepted, mean the maximum replication
// factor, and that replicas 10 is rejected.
func TestReplicasDirectiveIsCapped(t *testing.T) {
	t.Parallel()
	for _, directive := range []string{"replicas 7", "replicas 9"} {
		ts := start(t, directive)
		if n := ts.host.Node.Member.View().Metadata.ReplicationFactor; n != metadata.MaxReplicas {
			t.Errorf("%s: the replication factor is %d, want %d", directive, n, metadata.MaxReplicas)
		}
	}
	_, err := tryStart(t, "replicas 10")
	if want := fmt.Sprintf("between 1 and %d inclusive", metadata.MaxReplicas); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("ten replicas: %v, want %q", err, want)
	}
}
