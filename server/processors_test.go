package server

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/servertest"
)

func TestThrift(t *testing.T) {
	x := newCPULimiter(8)
	look := func(want int, replicated bool, used float64, times int) {
		t.Helper()
		for i := range times {
			if got := x.recordUsage(replicated, used); got != want {
				t.Fatalf("%d processors instead of %d after %d looks", got, want, i+1)
			}
		}
	}
	look(8, false, 0, 100) // alone: all
	look(8, true, 0.5, quietSamples-1)
	look(4, true, 0.5, 1)
	look(4, true, 3.7, 100) // between the marks nothing changes
	look(4, true, 3.9, busySamples-1)
	look(4, true, 3.7, 1)
	look(4, true, 3.9, busySamples-1)
	look(8, true, 3.9, 1)
	look(8, true, 3.7, 100)
	look(8, true, 3.5, quietSamples-1)
	look(8, true, 3.7, 1)
	look(8, true, 3.5, quietSamples-1)
	look(4, true, 3.5, 1)
	look(8, false, 3.5, 1) // alone again
	if x := newCPULimiter(1); x.reducedCPUs != 1 {
		t.Fatal(x.reducedCPUs)
	}
}

func TestSlowDisk(t *testing.T) {
	x := newCPULimiter(2)
	look := func(want bool, n uint64, each time.Duration, times int) {
		t.Helper()
		for i := range times {
			if got := x.recordSyncs(n, time.Duration(n)*each, cpuSampleInterval); got != want {
				t.Fatalf("slow: %v after %d looks", got, i+1)
			}
		}
	}
	look(false, 0, 0, 100)
	look(false, 400, 200*time.Microsecond, 100) // quick ones, however many
	look(false, 1, 60*time.Millisecond, 1)      // one that takes long
	look(false, 400, 200*time.Microsecond, 20)
	for range 10 { // one a second
		look(false, 1, 20*time.Millisecond, 1)
		look(false, 0, 0, 9)
	}
	look(true, 45, 2*time.Millisecond, 1)
	look(true, 45, 2*time.Millisecond, 100)
	look(true, 0, 0, 5)
	for range 20 {
		x.recordSyncs(400, 80*time.Millisecond, cpuSampleInterval)
	}
	look(false, 400, 200*time.Microsecond, 1)
}

// TestMovesAsLeader: only a node that leads uses all its processors for what moves.
func TestMovesAsLeader(t *testing.T) {
	t.Parallel()
	ts := start(t)
	n := ts.host.Node
	n.Member.Stop() // nobody else is to open and close shards
	n.Member.Following.Wait()
	n.Moving.Store(false)
	if n.MovesAsLeader() {
		t.Error("nothing moves")
	}
	n.Moving.Store(true)
	if !n.MovesAsLeader() {
		t.Error("its shard is led here")
	}
	servertest.CloseShard(ts.t, ts.host.Node, n.Sole())
	if _, err := n.OpenShard(node.ShardOptions{ID: 2, Self: raft.ServerID(n.Member.ID.Node), Transport: raftfsm.NewLoopback("here:1"), Seed: n.Member.Seed}); err != nil {
		t.Fatal(err)
	}
	if n.MovesAsLeader() {
		t.Error("its shard is led by nobody")
	}
}
