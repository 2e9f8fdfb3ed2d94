package raftfsm

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

// TestSlewConvergesOnWallClock checks that the clock approaches the wall clock at between half and one and a half times
// real speed.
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
		{"an hour ahead", 100 * s, 3710 * s, 10 * time.Second, 115 * s},
		{"caught up", 100 * s, 103 * s, 4 * time.Second / 2, 103 * s},
		{"catches up but does not overtake", 100 * s, 112 * s, 10 * time.Second, 112 * s},
		{"an hour back", 4000 * s, 410 * s, 10 * time.Second, 4005 * s},
		{"a little back", 100 * s, 107 * s, 10 * time.Second, 107 * s},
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
			if next < now || next-now > int64(passed)+max(int64(passed)/2, int64(maxUnslewedJump)) {
				t.Fatalf("from %d to %d in %d", now, next, passed)
			}
			if next > wall && next-now > int64(passed)/2+1 {
				t.Fatalf("the clock is ahead of the wall clock but runs at more than half speed: %d to %d in %d", now, next, passed)
			}
			now = next
		}
	})
}

func TestClockIsNeverBehindAppliedTimestamp(t *testing.T) {
	at := time.UnixMilli(1_000_000)
	c := newSlewedClock(func() time.Time { return at }, nil, new(NodeClock))
	if now, _ := c.read(0); now != 1_000_000 {
		t.Fatal(now)
	}
	if now, _ := c.read(5_000_000); now != 5_000_000 {
		t.Fatal(now)
	}
	at = at.Add(10 * time.Second)
	now, since := c.read(0)
	if now != 5_005_000 || since != 10*time.Second {
		t.Fatal(now, since)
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
			got := fast.millis(floor)
			want, _ := exact.read(floor)
			// A skipped reading lets up to a millisecond before a jump be slewed too.
			if got < max(last, floor) || got < want-int64(i) || got > want+int64(i) {
				t.Fatalf("reading %d: got %d after %d with floor %d, want %d", i, got, last, floor, want)
			}
			last = got
		}
	})
}
