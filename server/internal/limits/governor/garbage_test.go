package governor

import (
	"math"
	"testing"
	"time"
)

func TestIdleLogShrinksOnce(t *testing.T) {
	const segment = 64 << 20
	a := LogActivity{}
	log := Log{Written: 400 << 20, Bytes: 6 * segment}
	if a.IsIdle(time.Minute, log.Written) || a.IsIdle(time.Minute+idleLogTime/2, log.Written) {
		t.Error("the log is idle right after writes")
	}
	if !a.IsIdle(time.Minute+idleLogTime, log.Written+100) || !a.ShouldShrink(log, segment) {
		t.Error("a large log with a trickle of writes is not shrunk")
	}
	a.Shrunk(log)
	if a.ShouldShrink(log, segment) {
		t.Error("a log that could not be shrunk is shrunk again without further writes")
	}
	if a.ShouldShrink(Log{Written: 2 * log.Written, Bytes: segment + smallSegment}, segment) {
		t.Error("a log of the size of a new one is shrunk")
	}
}

func TestGarbageWorkFollowsTheUsage(t *testing.T) {
	for _, c := range []struct {
		name                               string
		percent                            int64
		cache, nothingToFree, reserveInUse bool
		want                               GarbageWork
	}{
		{name: "below the high watermark", percent: 92, want: GarbageWork{CompactStores: true}},
		{name: "a full cache", percent: 92, cache: true, want: GarbageWork{MakeRoom: true, CompactStores: true}},
		{name: "above the high watermark", percent: 97, want: GarbageWork{MakeRoom: true}},
		{name: "steps free nothing", percent: 97, nothingToFree: true, want: GarbageWork{MakeRoom: true, CompactStores: true}},
		{name: "a full file system", percent: 10, reserveInUse: true, want: GarbageWork{Recover: true}},
		{name: "both limits", percent: 97, reserveInUse: true, want: GarbageWork{Recover: true, MakeRoom: true}},
	} {
		d := Plan(Decision{}, Observation{Disk: Disk{Space: Space{MaxDisk: 100 * mb}, Usage: Usage{Stores: c.percent * mb},
			HasEvictingPolicy: c.cache, Evicts: c.cache, NothingToFree: c.nothingToFree}})
		if got := d.GarbageWork(Reserve{InUse: c.reserveInUse}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

// An overflow would make every shard seem to pin the log, and checkpoint continuously.
func TestPinnedLogWithTheLargestDirective(t *testing.T) {
	if got := (Space{Size: 800 * mb}).PinnedLog(math.MaxInt64); got != 100*mb {
		t.Errorf("got %d bytes, want %d", got, 100*mb)
	}
}
