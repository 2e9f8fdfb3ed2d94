package server

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
)

// TestCPULimiterHalvesCPUsOfQuietReplicatedNode checks that a replicated node drops to half of its CPUs after a period of low usage, and
// returns to all of them when it is busy or no longer replicated.
func TestCPULimiterHalvesCPUsOfQuietReplicatedNode(t *testing.T) {
	x := newCPULimiter(8)
	sample := func(want int, replicated bool, used float64, times int) {
		t.Helper()
		for i := range times {
			if got := x.recordUsage(replicated, used); got != want {
				t.Fatalf("got %d CPUs, want %d after %d samples", got, want, i+1)
			}
		}
	}
	sample(8, false, 0, 100) // a single node uses all CPUs
	sample(8, true, 0.5, quietSamples-1)
	sample(4, true, 0.5, 1)
	sample(4, true, 3.7, 100) // nothing changes between the thresholds
	sample(4, true, 3.9, busySamples-1)
	sample(4, true, 3.7, 1)
	sample(4, true, 3.9, busySamples-1)
	sample(8, true, 3.9, 1)
	sample(8, true, 3.7, 100)
	sample(8, true, 3.5, quietSamples-1)
	sample(8, true, 3.7, 1)
	sample(8, true, 3.5, quietSamples-1)
	sample(4, true, 3.5, 1)
	sample(8, false, 3.5, 1) // no longer replicated
	if x := newCPULimiter(1); x.reducedCPUs != 1 {
		t.Fatal(x.reducedCPUs)
	}
}

// TestCPULimiterDetectsSlowDisk checks that the disk counts as slow only under a sustained load of slow syncs, not after many fast ones
// or an occasional slow one.
func TestCPULimiterDetectsSlowDisk(t *testing.T) {
	x := newCPULimiter(2)
	sample := func(want bool, n uint64, each time.Duration, times int) {
		t.Helper()
		for i := range times {
			if got := x.recordSyncs(n, time.Duration(n)*each, cpuSampleInterval); got != want {
				t.Fatalf("slow = %v after %d samples", got, i+1)
			}
		}
	}
	sample(false, 0, 0, 100)
	sample(false, 400, 200*time.Microsecond, 100) // many fast syncs
	sample(false, 80, time.Millisecond, 100)      // a disk that several nodes share
	sample(false, 1, 60*time.Millisecond, 1)      // a single slow one
	sample(false, 400, 200*time.Microsecond, 20)
	for range 10 { // one slow sync per second
		sample(false, 1, 20*time.Millisecond, 1)
		sample(false, 0, 0, 9)
	}
	sample(true, 45, 2*time.Millisecond, 1)
	sample(true, 45, 2*time.Millisecond, 100)
	sample(true, 0, 0, 5)
	for range 20 {
		x.recordSyncs(400, 80*time.Millisecond, cpuSampleInterval)
	}
	sample(false, 400, 200*time.Microsecond, 1)
}

// TestMovesAsLeader checks that MovesAsLeader, which makes a node use all its CPUs, is true only while a move is in progress and the
// node leads a shard.
func TestMovesAsLeader(t *testing.T) {
	t.Parallel()
	ts := start(t)
	n := ts.host.Node
	n.Member.Stop() // prevents concurrent opening and closing of shards
	n.Member.Following.Wait()
	n.Moving.Store(false)
	if n.MovesAsLeader() {
		t.Error("MovesAsLeader is true without a move")
	}
	n.Moving.Store(true)
	if !n.MovesAsLeader() {
		t.Error("MovesAsLeader is false on the leader during a move")
	}
	servertest.CloseShard(ts.t, ts.host.Node, n.Sole())
	if _, err := n.OpenShard(node.ShardOptions{ID: 2, Self: raft.ServerID(n.Member.ID.Node), Transport: raftfsm.NewLoopback("here:1"), Seed: n.Member.Seed}); err != nil {
		t.Fatal(err)
	}
	if n.MovesAsLeader() {
		t.Error("MovesAsLeader is true on a node that leads no shard")
	}
}

func TestSparePsFollowFileWorkAndRespectQuotas(t *testing.T) {
	for _, c := range []struct {
		limited, quota bool
		slices         uint64
		syncs          float64
		want           int
	}{
		{slices: busySlices - 1, syncs: 0.1, want: 0},
		{slices: busySlices, want: 1},
		{slices: busySlices, syncs: 0.7, want: 2},
		{limited: true, syncs: 0.7, want: 0},
		{quota: true, slices: busySlices, syncs: 0.7, want: 0},
		{quota: true, limited: true, slices: busySlices, want: 1},
	} {
		x := newCPULimiter(2)
		x.limited, x.hasQuota = c.limited, c.quota
		got := x.recordFileWork(c.slices, c.syncs)
		for i := range quietSamples {
			if got != c.want {
				t.Fatalf("%+v: got %d spare Ps after %d quiet samples", c, got, i)
			}
			got = x.recordFileWork(0, 0)
		}
		if got != 0 {
			t.Errorf("%+v: %d spare Ps remain", c, got)
		}
	}
}
