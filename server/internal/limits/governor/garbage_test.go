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

func TestRoutineCompactionIsDueEarlierWhenIdle(t *testing.T) {
	for _, c := range []struct {
		store      StoreGarbage
		busy, idle bool
	}{
		{StoreGarbage{Size: 100 * mb, Garbage: 9 * mb}, false, false},
		{StoreGarbage{Size: 100 * mb, Garbage: 11 * mb}, false, true},
		{StoreGarbage{Size: 100 * mb, Recompressible: 90 * mb}, false, true},
		{StoreGarbage{Size: 100 * mb, Garbage: 50 * mb}, true, true},
		{StoreGarbage{Size: 3 * mb, Garbage: 2 * mb}, false, true},
		{StoreGarbage{Size: mb, Garbage: mb / 2}, false, false},
	} {
		if busy, idle := c.store.CompactionDue(false), c.store.CompactionDue(true); busy != c.busy || idle != c.idle {
			t.Errorf("%+v: due when busy: %t, when idle: %t; want %t and %t", c.store, busy, idle, c.busy, c.idle)
		}
	}
}

func TestLogSegmentFollowsTheLoad(t *testing.T) {
	var load LogLoad
	now, written := time.Duration(0), int64(0)
	if got := (Space{}).LogSegment(64*mb, load); got != 64*mb {
		t.Errorf("without an observation: got %d bytes", got)
	}
	for _, c := range []struct {
		name               string
		seconds            int
		rate, stores, want int64
	}{
		{"a small node", 10, mb, 30 * mb, 4 * mb},
		{"larger stores", 1, mb, 400 * mb, 16 * mb},
		{"a burst", 1, 100 * mb, 30 * mb, 64 * mb},
		{"a pause", 30, 0, 30 * mb, 64 * mb},
		{"long after the burst", 300, mb, 30 * mb, 4 * mb},
		{"a large node", 1, 0, 100 << 30, 64 * mb},
	} {
		for range c.seconds {
			now, written = now+time.Second, written+c.rate
			load = load.Observe(now, Log{Written: written}, c.stores)
		}
		if got := (Space{}).LogSegment(64*mb, load); got != c.want {
			t.Errorf("%s: got %d bytes, want %d", c.name, got, c.want)
		}
	}
}

// A slowly growing log fits into few files, and gets small segments again when it is idle.
func TestLongLogHasFewSegments(t *testing.T) {
	var load LogLoad
	var log Log
	now, segments := time.Duration(0), 0
	for log.Used < 384*mb { // checkpoint-log-bytes, and the log that is retained for followers
		now, log.Written, log.Used = now+time.Second, log.Written+mb/4, log.Used+mb/4
		if load = load.Observe(now, log, 30*mb); log.Bytes < log.Used {
			log.Bytes += Space{}.LogSegment(64*mb, load)
			segments++
		}
	}
	if segments > 16 {
		t.Errorf("%d bytes take %d segments", log.Used, segments)
	}
	if got := (Space{}).LogSegment(64*mb, load.Idle().Observe(now+time.Second, log, 30*mb)); got != 4*mb {
		t.Errorf("an idle log has segments of %d bytes", got)
	}
}

func TestReserveFollowsTheUsageOnALargeDisk(t *testing.T) {
	for _, c := range []struct{ free, used, want int64 }{
		{100 << 30, 0, 16 * mb},
		{100 << 30, 20 * mb, 48 * mb},
		{100 << 30, 10 << 30, 64 * mb},
		{1 << 30, 0, 64 * mb},
	} {
		if got := ReserveFiles * (Space{Size: 200 << 30, Free: c.free, FreeKnown: true}).ReserveFile(c.used); got != c.want {
			t.Errorf("with %d bytes free and %d used: got %d bytes, want %d", c.free, c.used, got, c.want)
		}
	}
}
