package raftfsm

import (
	"time"

	"github.com/larder-db/larder/lock"
)

// slewedClock is the shard's clock: entries are stamped with it, and reads judge times to live by it. It never goes
// back. While the machine runs undisturbed it is the wall clock. When the wall clock leaps, it slews:
//
//   - ahead by up to a second: it follows at once.
//   - ahead by more: it runs at one and a half times real time until it has caught up. So an hour's leap does not let
//     an hour's times to live end in one moment.
//   - back, or behind an applied stamp (an earlier leader's clock was fast): it runs at half of real time until the wall
//     clock has caught up. So time never stands still for a time to live.
//
// Real time is the monotonic reading of the clock that is handed in; where there is none, leaps cannot be told from
// time that passed.
type slewedClock struct {
	source func() time.Time
	shift  func(time.Time) time.Duration // of the wall clock only; may be nil
	node   *NodeClock
	own    slewing
}

// NodeClock is a node's wall clock, slewed like a shard's. A replica's clock starts from it, or from the wall clock if that is
// earlier. Otherwise a replica that is opened after a leap ahead would take the whole leap, and pass it on to its shard as a leader. The
// replicas of a node share one, and advance it. The zero value starts from the wall clock at its first reading.
type NodeClock struct{ slewing slewing }

// slewing is the state of a clock that slews.
type slewing struct {
	mu      lock.Leaf
	started bool
	first   time.Time     // reading of the machine's clock
	real    time.Duration // monotonic time since first, at the last reading
	now     int64         // Unix nanoseconds
}

// followAtOnce is the greatest leap ahead that is not slewed.
const followAtOnce = time.Second

// newSlewedClock starts a clock from the node's. shift may be nil.
func newSlewedClock(source func() time.Time, shift func(time.Time) time.Duration, node *NodeClock) *slewedClock {
	c := &slewedClock{source: source, shift: shift, node: node}
	t, wall := c.machine()
	c.own.advance(t, c.advanceNode(t, wall), 0)
	return c
}

// machine reads the machine's clock. wall is in Unix nanoseconds.
func (c *slewedClock) machine() (t time.Time, wall int64) {
	t = c.source()
	wall = t.UnixNano()
	if c.shift != nil {
		wall += int64(c.shift(t))
	}
	return t, wall
}

// advanceNode advances the node's clock, and returns the earlier of it and the wall clock. A leap back may be the correction of a
// clock that was ahead, and keys must not expire by that one.
func (c *slewedClock) advanceNode(t time.Time, wall int64) int64 {
	now, _ := c.node.slewing.advance(t, wall, 0)
	return min(now, wall)
}

// tick advances both clocks, and returns the real time since the first reading. It has to be called often, since a leap counts as made
// right after the previous reading. A replica that was opened while the wall clock was behind catches up with the node's clock here.
func (c *slewedClock) tick() (since time.Duration) {
	t, wall := c.machine()
	_, since = c.own.advance(t, wall, c.advanceNode(t, wall))
	return since
}

// read returns the clock in Unix milliseconds, at least floor, and the real time since the first reading.
func (c *slewedClock) read(floor int64) (now int64, since time.Duration) {
	t, wall := c.machine()
	now, since = c.own.advance(t, wall, floor*int64(time.Millisecond))
	return now / int64(time.Millisecond), since
}

// advance moves the clock to the moment t, and at least to floor. wall, floor and now are Unix nanoseconds.
func (s *slewing) advance(t time.Time, wall, floor int64) (now int64, since time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.started {
		s.started, s.first, s.now = true, t, wall
	}
	s.now = max(slew(s.now, wall, t.Sub(s.first)-s.real), floor)
	s.real = max(s.real, t.Sub(s.first)) // readings of two goroutines may arrive in the wrong order
	return s.now, s.real
}

// slew moves the clock on by the real time that has passed, towards the wall clock. All but passed are Unix nanoseconds.
func slew(now, wall int64, passed time.Duration) int64 {
	passed = max(passed, 0)
	switch ahead := wall - now - int64(passed); {
	case ahead > int64(followAtOnce):
		return min(wall, now+int64(passed)+int64(passed)/2)
	case ahead >= 0:
		return wall
	default:
		return max(wall, now+int64(passed)/2)
	}
}
