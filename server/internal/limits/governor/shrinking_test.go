package governor

import (
	"testing"
	"time"
)

// observeCache returns the observation of a cache without maxdisk on a disk of 256 MB, with all its data in level 0.
func observeCache(now time.Duration, stored, free, failedCompactions int64) Observation {
	return Observation{
		Disk{Now: now, Space: Space{Size: 256 * mb, Free: free, FreeKnown: true}, Usage: Usage{Stores: stored}, CheckpointLogBytes: 128 * mb,
			HasEvictingPolicy: true, Evicts: true, EvictingShards: 1, FailedCompactions: failedCompactions},
		FreeSpace{Known: true, Free: free, Stored: stored, Level0: stored, BoundFollows: true},
	}
}

func TestHeadroomFollowsTheTables(t *testing.T) {
	for name, c := range map[string]struct {
		stored, free, held int64
		reserve            Reserve
		notACache          bool
		want               int64
	}{
		"the reserve suffices":       {stored: 3 * mb, free: 245 * mb},
		"a growing cache":            {stored: 40 * mb, free: 208 * mb, held: 20 * mb, want: 36 * mb},
		"a little growth":            {stored: 40 * mb, free: 208 * mb, held: 34 * mb, want: 34 * mb},
		"a full cache":               {stored: 100 * mb, free: 148 * mb, want: 62 * mb},
		"after FLUSHALL":             {stored: mb, free: 247 * mb, held: 62 * mb},
		"other files take the space": {stored: 100 * mb, free: 62 * mb, held: 62 * mb, want: 62 * mb},
		"released above the bound":   {stored: 100 * mb, free: 62 * mb},
		"a write has failed":         {stored: 40 * mb, free: 208 * mb, reserve: Reserve{TableWriteFailed: true}},
		"the policy has changed":     {stored: 40 * mb, free: 208 * mb, held: 36 * mb, notACache: true},
	} {
		o := observeCache(time.Second, c.stored, c.free, 0)
		o.FreeSpace.BoundFollows = !c.notACache
		d := Plan(Decision{}, o)
		if got := d.Headroom(c.held, c.reserve); got != c.want {
			t.Errorf("%s: got a headroom of %d, want %d", name, got, c.want)
		}
	}
}

func TestOnlyFailingCompactionsEvictBeyondTheBound(t *testing.T) {
	var d Decision
	var now time.Duration
	var failures, evictionRate int64
	data, follows := int64(1000*mb), false
	run := func(length time.Duration, stored, free, failuresPerSecond, maxdisk int64) {
		for range length / time.Second {
			now, failures = now+time.Second, failures+failuresPerSecond
			o := observeCache(now, stored, free, failures)
			data -= evictionRate
			o.Disk.Space.MaxDisk, o.Disk.Data, o.Disk.OnlyFollows = maxdisk, data, follows
			d = Plan(d, o)
		}
	}
	want := func(when string, bound int64) {
		t.Helper()
		if got := d.EvictionBound(); got != bound {
			t.Errorf("%s: eviction aims at %d bytes, want %d", when, got, bound)
		}
	}
	run(maxDiskHold, 70*mb, 10*mb, 1, 0)
	want("after a few failures", 40*mb)
	run(time.Hour, 70*mb, 10*mb, 0, 0)
	want("during a slow compaction", 40*mb)
	run(maxDiskHold+time.Second, 70*mb, 10*mb, 1, 0)
	want("after a series of failures", 28*mb)
	evictionRate = 10 * mb
	run(time.Minute, 70*mb, 10*mb, 1, 0)
	want("while eviction catches up", 28*mb)
	evictionRate = 0
	run(time.Hour, 70*mb, 10*mb, 1, 0)
	want("after many failures", 10*mb)
	run(time.Second, 8*mb, 72*mb, 0, 0)
	want("after a compaction has succeeded", 40*mb)
	follows = true
	run(time.Hour, 70*mb, 10*mb, 1, 0)
	follows = false
	run(time.Second, 70*mb, 10*mb, 1, 0)
	want("after a follower has become the leader", 40*mb)
	run(time.Hour, 70*mb, 10*mb, 1, 50*mb)
	want("with maxdisk", 50*mb)
}
