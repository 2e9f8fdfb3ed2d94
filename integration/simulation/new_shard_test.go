package simulation

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/long"
)

// The loss of a new shard's only log costs no data, and docs/troubleshooting.md has this remedy.
func TestNewShardLosesItsOnlyVoter(t *testing.T) {
	long.Test(t, "replaces a node")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 2)
		r.start()
		r.mustDo("SET", "key", "kept")
		r.call(http.MethodPost, "/v1/shards", metadata.AddShards{Count: 1}, nil)
		founder, via := r.wipeFounder(t, true)
		check(t, eventually("the other shards do not replace the node", func() error {
			status, err := via.status()
			for _, g := range status.Groups {
				for _, replica := range g.Replicas {
					if g.Group != 3 && replica.Node == founder && replica.Votes() {
						return fmt.Errorf("%+v, with the moves %+v", g, status.Moves)
					}
				}
			}
			return err
		}))
		check(t, eventually("the shard cannot be removed", func() error {
			return via.call(http.MethodDelete, "/v1/shards/3", nil, nil)
		}))
		check(t, r.AwaitHealthy())
		r.expect("kept", "GET", "key")
	})
}

// A reshard needs no operator for that, whether or not the shard has been bootstrapped.
func TestReshardOutlivesTheFounderOfAShard(t *testing.T) {
	long.Test(t, "replaces a node")
	for _, awaitsMove := range []bool{false, true} {
		t.Run(fmt.Sprint("after bootstrap: ", awaitsMove), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 2)
				r.reshards = true
				r.start()
				r.mustDo("SET", "key", "kept")
				check(t, eventually("the reshard is refused", func() error {
					err := r.Members[0].call(http.MethodPost, "/v1/reshard", admin.ReshardRequest{Shards: 4}, nil)
					if err != nil && !strings.Contains(err.Error(), "has no leader") { // a new cluster's leaders may still change
						t.Fatal(err)
					}
					return err
				}))
				r.wipeFounder(t, awaitsMove)
				check(t, r.AwaitHealthy())
				groups := r.status().Groups[1:]
				if len(groups) != 4 || slices.ContainsFunc(groups, func(g status.GroupReport) bool { return g.Group == 3 || len(g.Slots) == 0 }) {
					t.Errorf("got the shards %+v, want four with slots, and not the lost one", groups)
				}
				r.expect("kept", "GET", "key")
			})
		})
	}
}

// wipeFounder waits for shard 3, or for the move of its second replica, and wipes its only voter. It returns that node's former ID,
// and another node.
func (r *region) wipeFounder(t *testing.T, awaitsMove bool) (metadata.NodeID, *Node) {
	var added status.GroupReport
	var report status.Report
	for deadline := time.Now().Add(recoveryTimeout); added.Group != 3 || awaitsMove && len(report.Moves) == 0; added = report.Groups[len(report.Groups)-1] {
		if report = r.status(); time.Now().After(deadline) {
			t.Fatal("the new shard gets no replica")
		}
	}
	if !isNewShard(added) {
		t.Fatalf("the shard already has %d voters", added.Voters)
	}
	founder := report.Nodes[slices.IndexFunc(report.Nodes, func(n status.NodeReport) bool { return n.ID == added.Replicas[0].Node })]
	lost := r.NodeIndex(founder.Client)
	via := r.Members[(lost+1)%len(r.Members)]
	r.Members[lost].wipeAndRejoin(via)
	return founder.ID, via
}
