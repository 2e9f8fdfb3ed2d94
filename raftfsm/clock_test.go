package raftfsm

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

// TestSlewConvergesOnWallClock checks that the clock approaches the wall clock at nearly the speed of real time.
func TestSlewConvergesOnWallClock(t *testing.T) {
	const s = int64(time.Second)
	for _, c := range []struct {
		name      string
		now, wall int64
		passed    time.Duration
		want      int64
	}{
		{"undisturbed", 100 * s, 110 * s, 10 * time.Second, 110 * s},
		{"a little ahead", 100 * s, 110*s + s/2, 10 * time.Second, 110*s + s/2},
		{"an hour ahead", 100 * s, 3710 * s, 10 * time.Second, 110*s + s/100},
		{"caught up", 100 * s, 103 * s, 4 * time.Second / 2, 103 * s},
		{"catches up but does not overtake", 100 * s, 112 * s, 10 * time.Second, 112 * s},
		{"an hour back", 4000 * s, 410 * s, 10 * time.Second, 4009*s + s/2},
		{"a little back", 100 * s, 109 * s, 10 * time.Second, 109 * s},
		{"no time passed, wall went back", 100 * s, 50 * s, 0, 100 * s},
		{"readings in the wrong order", 100 * s, 99 * s, -time.Second, 100 * s},
	} {
		if got := slew(c.now, c.wall, c.passed); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, time.Duration(got), time.Duration(c.want))
		}
	}
}

func TestSlewIsMonotonicAndRateLimited(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now := rapid.Int64Range(0, 1<<61).Draw(t, "now")
		wall := now + rapid.Int64Range(-1<<45, 1<<45).Draw(t, "ahead")
		for range rapid.IntRange(1, 20).Draw(t, "steps") {
			passed := time.Duration(rapid.Int64Range(0, 1<<35).Draw(t, "passed"))
			wall += int64(passed) + rapid.SampledFrom([]int64{0, 0, 0, -1 << 40, 1 << 40, 1 << 20}).Draw(t, "leap")
			next := slew(now, wall, passed)
			if next < now || next-now > int64(passed)+max(int64(passed)/gainDivisor, int64(maxQuickGap)) {
				t.Fatalf("from %d to %d in %d", now, next, passed)
			}
			if loss := int64(passed) - (next - now); loss > max(int64(passed)/lossDivisor, int64(maxQuickGap)) || next > wall && loss < int64(passed)/lossDivisor {
				t.Fatalf("the clock loses too much or too little time: %d to %d in %d", now, next, passed)
			}
			now = next
		}
	})
}

func TestClockIsNeverBehindAppliedTimestamp(t *testing.T) {
	at := time.UnixMilli(1_000_000)
	c := newSlewedClock(func() time.Time { return at }, nil, new(NodeClock))
	if got := c.read(); got.millis != 1_000_000 {
		t.Fatal(got)
	}
	c.applied = func() int64 { return 5_000_000 }
	if got := c.read(); got.millis != 5_000_000 {
		t.Fatal(got)
	}
	at = at.Add(10 * time.Second)
	if got := c.read(); got.millis != 5_009_500 || got.since != 10*time.Second {
		t.Fatal(got)
	}
}

// TestClockStartsOver checks that the clock equals the wall clock after a reset in either direction, although applying
// that takes time, and after the node's clock is set.
func TestClockStartsOver(t *testing.T) {
	for _, wrong := range []time.Duration{2 * time.Hour, -2 * time.Hour} {
		at, shift := time.UnixMilli(1_000_000_000), wrong
		start := func() *slewedClock {
			shift = wrong
			c := newSlewedClock(func() time.Time { return at }, func(time.Time) time.Duration { return shift }, new(NodeClock))
			shift = 0
			return c
		}
		c := start()
		applied, resets := c.read().millis, uint64(0)
		c.applied, c.resets = func() int64 { return applied }, func() uint64 { return resets }
		to := at.UnixMilli()
		c.tick()
		at = at.Add(time.Minute)
		applied, resets = to, 1
		if got := c.read(); got.millis != at.UnixMilli() || got.resets != 1 {
			t.Errorf("%v off, after a reset: got %+v, want %d", wrong, got, at.UnixMilli())
		}
		shift = 2 * time.Hour
		if c.tick(); c.millis() != at.UnixMilli() {
			t.Errorf("%v off, a jump after the reset: got %d, want %d", wrong, c.millis(), at.UnixMilli())
		}
		c = start()
		c.node.Set(-wrong)
		if got := c.millis(); got != at.UnixMilli() {
			t.Errorf("%v off, after Set: got %d, want %d", wrong, got, at.UnixMilli())
		}
	}
}

// TestAbandonedTimeDoesNotReturn checks that a replica whose wall clock is still ahead follows a reset all the same.
func TestAbandonedTimeDoesNotReturn(t *testing.T) {
	at := time.UnixMilli(1_000_000_000)
	c := newSlewedClock(func() time.Time { return at }, func(time.Time) time.Duration { return time.Hour }, new(NodeClock))
	applied, resets := c.read().millis, uint64(0)
	c.applied, c.resets = func() int64 { return applied }, func() uint64 { return resets }
	c.tick()
	applied, resets = at.UnixMilli(), 1
	for range 3 {
		c.tick()
		if got := c.millis() - at.UnixMilli(); got < 0 || got > 10 {
			t.Fatalf("the clock is %d ms ahead", got)
		}
		at = at.Add(time.Second)
	}
}

// TestReplayOfAMistakenResetKeepsTheTime checks that the time since a reset to the past and its correction is not lost
// when a restart replays both.
func TestReplayOfAMistakenResetKeepsTheTime(t *testing.T) {
	resetAt := time.UnixMilli(1_000_000_000)
	at := resetAt.Add(time.Minute)
	c := newSlewedClock(func() time.Time { return at }, nil, new(NodeClock))
	applied, resets := resetAt.UnixMilli(), uint64(0)
	c.applied, c.resets = func() int64 { return applied }, func() uint64 { return resets }
	for _, to := range []time.Time{resetAt.Add(-2 * time.Hour), resetAt.Add(time.Second)} {
		c.tick()
		applied = to.UnixMilli()
		resets++
	}
	if got := c.read().millis; got != at.UnixMilli() {
		t.Errorf("the shard's clock is %d ms behind, want 0", at.UnixMilli()-got)
	}
	if got := c.node.Read(at, at); !got.Equal(at) {
		t.Errorf("the node's clock is %v behind, want 0", at.Sub(got))
	}
}

// TestWallClockJumpRightAfterOpenIsSlewed checks that a jump before the first reading is not taken as the initial time.
func TestWallClockJumpRightAfterOpenIsSlewed(t *testing.T) {
	n := newNode(t, "a")
	var shift atomic.Int64
	n.opts.WallShift = func(time.Time) time.Duration { return time.Duration(shift.Load()) }
	n.open()
	defer n.close()
	shift.Store(int64(time.Hour))
	if ahead := n.group.Now() - n.opts.Clock().UnixMilli(); ahead > int64(time.Minute/time.Millisecond) {
		t.Errorf("the shard's clock is %d ms ahead", ahead)
	}
}

// TestReplicaOpenedAfterWallClockJumpIsNotAhead checks that a new replica's clock is ahead of neither the wall clock
// nor an older replica on the node, and that both replicas agree once the jump is reverted.
func TestReplicaOpenedAfterWallClockJumpIsNotAhead(t *testing.T) {
	for _, leap := range []time.Duration{time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var shift atomic.Int64
			before, after, shared := newNode(t, "a"), newNode(t, "b"), new(NodeClock)
			for _, n := range []*node{before, after} {
				n.opts.NodeClock, n.opts.WallShift = shared, func(time.Time) time.Duration { return time.Duration(shift.Load()) }
				n.opts.Timeouts.Stuck = time.Second
			}
			want := func(when string, now int64) {
				if off := time.Duration(after.group.Now()-now) * time.Millisecond; off.Abs() > 2*time.Second {
					t.Errorf("after a jump of %v, %s: the clock is off by %v", leap, when, off)
				}
			}
			before.open()
			defer before.close()
			time.Sleep(time.Minute)
			shift.Store(int64(leap))
			time.Sleep(time.Minute)
			after.open()
			defer after.close()
			want("at the start", min(before.group.Now(), time.Now().Add(leap).UnixMilli()))
			shift.Store(0)
			time.Sleep(10 * time.Second)
			want("after the jump is reverted", before.group.Now())
		})
	}
}

// TestLockFreeClockMatchesLockedClock checks that millis stays close to read and never goes backward.
func TestLockFreeClockMatchesLockedClock(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		at, shift := time.UnixMilli(1_000_000), time.Duration(0)
		source, shifted := func() time.Time { return at }, func(time.Time) time.Duration { return shift }
		fast, exact := newSlewedClock(source, shifted, new(NodeClock)), newSlewedClock(source, shifted, new(NodeClock))
		for last, i := int64(0), 0; i < 30; i++ {
			at = at.Add(rapid.SampledFrom([]time.Duration{0, 100 * time.Microsecond, time.Millisecond, 10 * time.Second}).Draw(t, "passed"))
			shift += rapid.SampledFrom([]time.Duration{0, 0, 0, -10 * time.Second, time.Hour}).Draw(t, "jump")
			floor := rapid.SampledFrom([]int64{0, 0, last + 1}).Draw(t, "floor")
			fast.applied = func() int64 { return floor }
			exact.applied = fast.applied
			got, want := fast.millis(), exact.read().millis
			// A skipped reading lets up to a millisecond before a jump be slewed too.
			if got < max(last, floor) || got < want-int64(i) || got > want+int64(i) {
				t.Fatalf("reading %d: got %d after %d with floor %d, want %d", i, got, last, floor, want)
			}
			last = got
		}
	})
}
