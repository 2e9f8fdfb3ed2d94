package raftfsm

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/lock"
)

// slewedClock is the shard's clock. Entries are stamped with it, and reads check TTLs against it. It never goes
// backward. Normally it equals the wall clock; when the wall clock jumps, it slews:
//
//   - After a forward jump of up to a second, it follows immediately.
//   - After a larger forward jump, it runs at 1.5 times real time until it has caught up, so that a jump of an hour
//     does not expire an hour's worth of keys at once.
//   - After a backward jump, or when an applied timestamp is ahead (an earlier leader's clock was fast), it runs at
//     half of real time until the wall clock has caught up, so that TTLs keep counting down.
//
// Real time is the monotonic reading of the source. Without one, jumps cannot be distinguished from elapsed time.
type slewedClock struct {
	source func() time.Time
	shift  func(time.Time) time.Duration // offset of the wall clock, not of real time; may be nil
	node   *NodeClock
	state  slewState
	// skipped, if set, is added to the results. The state does not include it.
	skipped func() time.Duration
}

// NodeClock is a node's wall clock, slewed like a shard's clock. The node's replicas share and advance it. A replica's
// clock starts at the earlier of the NodeClock and the wall clock. Otherwise a replica opened after a forward jump
// would take the whole jump at once, and impose it on its shard as leader. The zero value starts at the wall clock on
// first use.
type NodeClock struct{ state slewState }

// slewState is the state of a slewed clock.
type slewState struct {
	mu           lock.Leaf
	started      bool
	firstReading time.Time     // first reading of the system clock
	elapsed      time.Duration // monotonic time from firstReading to the latest reading
	now          int64         // Unix nanoseconds

	// Copies of now and elapsed for readers without the lock. They are updated about once per millisecond.
	publishedMillis  atomic.Int64
	publishedElapsed atomic.Int64
}

// maxUnslewedJump is the largest forward jump that the clock follows immediately.
const maxUnslewedJump = time.Second

// newSlewedClock returns a clock that starts at the earlier of the node's clock and the wall clock. shift may be nil.
func newSlewedClock(source func() time.Time, shift func(time.Time) time.Duration, node *NodeClock) *slewedClock {
	c := &slewedClock{source: source, shift: shift, node: node}
	t, wall := c.readSource()
	c.state.advance(t, c.advanceNode(t, wall), 0)
	return c
}

// readSource returns the system time, and the shifted wall clock in Unix nanoseconds.
func (c *slewedClock) readSource() (t time.Time, wall int64) {
	t = c.source()
	wall = t.UnixNano()
	if c.shift != nil {
		wall += int64(c.shift(t))
	}
	return t, wall
}

// advanceNode advances the node's clock and returns the earlier of it and the wall clock. A backward jump may correct a
// clock that was ahead, and keys must not expire by the uncorrected time.
func (c *slewedClock) advanceNode(t time.Time, wall int64) int64 {
	now, _ := c.node.state.advance(t, wall, 0)
	return min(now, wall)
}

// tick advances the shard's and the node's clock, and returns the monotonic time since the first reading. It must be
// called often, because a jump is assumed to have happened right after the previous reading. It also lets a replica
// that was opened while the wall clock was behind catch up with the node's clock.
func (c *slewedClock) tick() (since time.Duration) {
	t, wall := c.readSource()
	_, since = c.state.advance(t, wall, c.advanceNode(t, wall))
	return since
}

// read advances the clock to at least floor and returns it, both in Unix milliseconds, along with the monotonic time
// since the first reading.
func (c *slewedClock) read(floor int64) (now int64, since time.Duration) {
	t, wall := c.readSource()
	skipped := c.skippedMillis()
	now, since = c.state.advance(t, wall, (floor-skipped)*int64(time.Millisecond))
	return now/int64(time.Millisecond) + skipped, since
}

func (c *slewedClock) skippedMillis() int64 {
	if c.skipped == nil {
		return 0
	}
	return c.skipped().Milliseconds()
}

// millis is like read without the monotonic time. Every event loop calls it for its reads, so it takes the lock only if
// the result would differ from the last one, or the clock is slewing.
func (c *slewedClock) millis(floor int64) int64 {
	t, wall := c.readSource()
	s, skipped := &c.state, c.skippedMillis()
	now, floor := s.publishedMillis.Load(), floor-skipped
	if now == wall/int64(time.Millisecond) && now >= floor && t.Sub(s.firstReading)-time.Duration(s.publishedElapsed.Load()) < time.Millisecond {
		return now + skipped
	}
	now, _ = s.advance(t, wall, floor*int64(time.Millisecond))
	return now/int64(time.Millisecond) + skipped
}

// advance slews the clock for the time elapsed until reading t, and raises it to at least floor. It returns the new
// value and the monotonic time since the first reading. wall, floor and now are Unix nanoseconds.
func (s *slewState) advance(t time.Time, wall, floor int64) (now int64, since time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.started {
		s.started, s.firstReading, s.now = true, t, wall
	}
	s.now = max(slew(s.now, wall, t.Sub(s.firstReading)-s.elapsed), floor)
	s.elapsed = max(s.elapsed, t.Sub(s.firstReading)) // concurrent readings may arrive out of order
	if millis := s.now / int64(time.Millisecond); millis != s.publishedMillis.Load() {
		s.publishedElapsed.Store(int64(s.elapsed))
		s.publishedMillis.Store(millis)
	}
	return s.now, s.elapsed
}

// slew returns the value of a clock that read now, after passed has elapsed and the wall clock reads wall. See
// slewedClock for the rules. now, wall and the result are Unix nanoseconds.
func slew(now, wall int64, passed time.Duration) int64 {
	passed = max(passed, 0)
	switch ahead := wall - now - int64(passed); {
	case ahead > int64(maxUnslewedJump):
		return min(wall, now+int64(passed)+int64(passed)/2)
	case ahead >= 0:
		return wall
	default:
		return max(wall, now+int64(passed)/2)
	}
}
