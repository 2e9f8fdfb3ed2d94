package server

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
)

// sampleThreads passes a sample to p the given number of times, and checks each result.
func sampleThreads(t *testing.T, p *threadPolicy, s loadSample, times int, want threadCounts) {
	t.Helper()
	for i := range times {
		if got := p.next(s); got != want {
			t.Fatalf("got %+v after %d samples of %+v, want %+v", got, i+1, s, want)
		}
	}
}

func TestThreadsRiseAtOnceAndFallSlowly(t *testing.T) {
	p := &threadPolicy{minCPUs: 1, maxCPUs: 6, cpus: 6}
	sample := func(used float64, times, want int) {
		t.Helper()
		sampleThreads(t, p, loadSample{usedCPUs: used}, times, threadCounts{procs: want, busyLoops: want, homeLoops: 6})
	}
	sample(0.1, quietSamples-1, 6)
	sample(0.1, 1, 1)
	sample(0.84, 100, 1)
	sample(1, 1, 2)
	sample(2, 1, 4)
	sample(4, 1, 6)
	sample(6, 100, 6)
	sample(2.5, 100, 6) // three would be busy
	sample(0.1, quietSamples-1, 6)
	sample(2.5, 1, 6) // a burst restarts the wait
	sample(1.5, 1, 6)
	sample(0.1, quietSamples-2, 6)
	sample(0.1, 1, 2) // enough for the peak
	sample(0.1, quietSamples-1, 2)
	sample(0.1, 100, 1)
}

func TestWorkThatOccupiesPsGetsMoreWithinTheQuota(t *testing.T) {
	for _, c := range []struct {
		replicated, quota bool
		want              threadCounts
	}{
		{want: threadCounts{procs: 9, busyLoops: 1, homeLoops: 8}},
		{quota: true, want: threadCounts{procs: 8, busyLoops: 1, homeLoops: 8}},
		{replicated: true, want: threadCounts{procs: 5, busyLoops: 1, homeLoops: 4}},
	} {
		p := &threadPolicy{minCPUs: 1, maxCPUs: 8, cpus: 1, hasQuota: c.quota}
		sampleThreads(t, p, loadSample{occupiesPs: true, replicated: c.replicated}, 1, c.want)
		sampleThreads(t, p, loadSample{replicated: c.replicated}, quietSamples-1, c.want)
		c.want.procs = 1
		sampleThreads(t, p, loadSample{replicated: c.replicated}, 1, c.want)
	}
}

func TestConfiguredLoopsKeepTheirPs(t *testing.T) {
	p := &threadPolicy{minCPUs: 3, maxCPUs: 8, cpus: 8}
	sampleThreads(t, p, loadSample{}, quietSamples-1, threadCounts{procs: 8, busyLoops: 8, homeLoops: 8})
	sampleThreads(t, p, loadSample{}, 100, threadCounts{procs: 3, busyLoops: 3, homeLoops: 8})
}

func TestFileWorkOccupiesPs(t *testing.T) {
	for now, want := range map[loadCounters]bool{
		{slices: busySlices - 1, coldReads: busyColdReads - 1, scriptPolls: longScriptPolls, blockedSyncs: time.Millisecond}: false,

		{slices: busySlices}:                  true,
		{coldReads: busyColdReads}:            true,
		{scriptPolls: longScriptPolls + 1}:    true,
		{blockedSyncs: cpuSampleInterval / 2}: true,
	} {
		if got := now.since(loadCounters{}).occupiesPs; got != want {
			t.Errorf("%+v: occupiesPs = %t", now, got)
		}
	}
}

// TestMovesAsLeader checks that MovesAsLeader, which makes a node use more Ps, is true only while a move is in progress and the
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
