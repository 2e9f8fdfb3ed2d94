package raftfsm

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// slewedClock is the shard's clock. Entries are stamped with it, and reads check TTLs against it. Normally it equals the wall
// clock. When the wall clock jumps, it keeps running at about the rate of real time, so that TTLs and locks last their
// durations whether the jump is a mistake or a correction:
//
//   - After a forward jump of up to a second, it follows immediately.
//   - Within maxQuickGap of the wall clock, it gains or loses 50%.
//   - A larger gap is closed by a correction of the offset (clock_offset.go), which leaves the steady time alone.
//   - Where corrections are disabled, it gains 0.1% instead, because a gain ends locks early, or loses 5%.
//
// The state holds the date, and results are steady times. The clock starts over after NodeClock.Set, and after a reset
// that 0.8.0 has logged (keyspace/clock.go).
//
// Real time is the monotonic reading of the source, plus suspensions. Without a monotonic reading, jumps cannot be
// distinguished from elapsed time.
type slewedClock struct {
	source func() time.Time
	shift  func(time.Time) time.Duration // offset of the wall clock, not of real time; may be nil
	node   *NodeClock
	state  slewState
	// applied returns the clock of the state machine in Unix milliseconds, below which this one never is. resets returns
	// how often that has been reset.
	applied func() int64
	resets  func() uint64
	// skipped, if set, is added to the results. The state does not include it.
	skipped func() time.Duration
	offsets offsetState

	lowered   atomic.Uint64 // how often this clock has lowered the node's
	loweredBy atomic.Int64  // by how much, unless that was undone; a time.Duration

	// These change under state.mu.
	seenResets, seenSets atomic.Uint64 // the values of resets and NodeClock.sets on which the state is based
	lastFloor            int64         // the highest result of applied since the last reset, in the unit of the state
}

// NodeClock is a node's wall clock, slewed like a shard's clock. The node's replicas share and advance it. A replica's
// clock starts at the earlier of the NodeClock and the wall clock. Otherwise a replica opened after a forward jump
// would take the whole jump at once, and impose it on its shard as leader. The zero value starts at the wall clock on
// first use.
type NodeClock struct {
	state slewState
	sets  atomic.Uint64 // calls of Set
}

// CountSuspensions must precede the clock's first use. total returns the time for which the machine has been suspended, and
// which monotonic readings omit. It is called under a lock.
func (c *NodeClock) CountSuspensions(total func() time.Duration) { c.state.suspended = &total }

// Read returns the clock's time. t is a reading of Options.Clock, and wall the shifted wall clock at that reading.
func (c *NodeClock) Read(t, wall time.Time) time.Time {
	now, _ := c.state.advance(t, wall.UnixNano())
	return time.Unix(0, now)
}

// Adjust changes the clock by d, for replicas that open later. Open ones follow only a forward change.
func (c *NodeClock) Adjust(d time.Duration) {
	c.state.mu.Lock()
	defer c.state.mu.Unlock()
	c.state.now += int64(d)
}

// lower sets the clock back to a time in Unix nanoseconds, unless it is earlier. It returns the difference.
func (c *NodeClock) lower(to int64) (by int64) {
	c.state.mu.Lock()
	defer c.state.mu.Unlock()
	by = max(c.state.now-to, 0)
	c.state.now -= by
	return by
}

// Set is like Adjust, but the clocks of all replicas start over. It is for a node that has started with a wrong time.
func (c *NodeClock) Set(d time.Duration) {
	c.Adjust(d)
	c.sets.Add(1)
}

// slewState is the state of a slewed clock.
type slewState struct {
	mu           lock.Leaf
	started      bool
	firstReading time.Time     // first reading of the system clock
	elapsed      time.Duration // monotonic time from firstReading to the latest reading
	now          int64         // Unix nanoseconds
	wall         int64         // the wall clock at the latest reading
	sawJump      bool          // the wall clock has jumped by more than maxUnslewedJump
	keepsPace    bool          // gaps beyond maxQuickGap are not slewed

	suspended     *func() time.Duration // see CountSuspensions; a pointer keeps NodeClock comparable
	lastSuspended time.Duration         // its last result

	// Copies of now and elapsed for readers without the lock. They are updated about once per millisecond.
	publishedMillis  atomic.Int64
	publishedElapsed atomic.Int64
}

const (
	// maxUnslewedJump is the largest forward jump that the clock follows immediately.
	maxUnslewedJump = time.Second
	// maxQuickGap is the largest gap that the clock closes quickly. A TTL is then off by at most that much.
	maxQuickGap = 2 * time.Second
	// minSuspension is the smallest forward jump that is checked for being a suspension.
	minSuspension = 10 * time.Millisecond
	// Beyond maxQuickGap, the clock gains or loses the elapsed time divided by these.
	gainDivisor, lossDivisor = 1000, 20
)

// newSlewedClock returns a clock that starts at the earlier of the node's clock and the wall clock. shift may be nil.
func newSlewedClock(source func() time.Time, shift func(time.Time) time.Duration, node *NodeClock) *slewedClock {
	c := &slewedClock{source: source, shift: shift, node: node, applied: func() int64 { return 0 }, resets: func() uint64 { return 0 }}
	c.offsets.host = noCorrections{}
	c.seenSets.Store(node.sets.Load())
	t, wall := c.readSource()
	c.state.suspended = node.state.suspended
	c.state.advance(t, c.advanceNode(t, wall))
	c.state.wall = wall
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
	now, _ := c.node.state.advance(t, wall)
	return min(now, wall)
}

// tick advances the shard's and the node's clock, and returns the monotonic time since the first reading. It must be
// called often, because a jump is assumed to have happened right after the previous reading. It also lets a replica
// that was opened while the wall clock was behind catch up with the node's clock.
func (c *slewedClock) tick() (since time.Duration) { return c.advance(true).since }

// reading is a result of a slewedClock.
type reading struct {
	millis int64         // steady time
	offset int64         // milliseconds by which the date is ahead of millis
	gap    time.Duration // by how much the wall clock is ahead of the date
	resets uint64        // the resets of the state machine's clock that millis takes into account
	since  time.Duration // monotonic time since the first reading
}

// read advances the clock and returns it.
func (c *slewedClock) read() reading { return c.advance(false) }

// advance implements read and tick.
func (c *slewedClock) advance(withNode bool) reading {
	o := &c.offsets
	o.checkReplayed()
	for {
		offset, keepsPace, catchUp := o.current(), o.host.Enabled(), o.confirmedCatchUp()
		resets, sets, lowered, skipped := c.resets(), c.node.sets.Load(), c.lowered.Load(), c.skippedMillis()
		floor, start := (c.applied()+offset-skipped)*int64(time.Millisecond), int64(0)
		t, wall := c.readSource()
		if withNode || catchUp != nil || offset != o.seen.Load() || resets != c.seenResets.Load() || sets != c.seenSets.Load() {
			start = c.advanceNode(t, wall)
		}
		if start != 0 && (resets != c.seenResets.Load() || offset != o.seen.Load()) {
			c.node.lower(start) // otherwise the replica would follow the next forward jump up to the abandoned time
		}
		s := &c.state
		s.mu.Lock()
		if offset != o.current() || resets != c.resets() || sets != c.node.sets.Load() || lowered != c.lowered.Load() { // floor or start would bring back the abandoned time
			s.mu.Unlock()
			continue
		}
		if s.keepsPace = keepsPace; offset != o.seen.Load() {
			c.followOffsetLocked(t, wall, offset)
		}
		switch {
		case start == 0:
		case resets != c.seenResets.Load() && floor < c.lastFloor && start-floor > max((c.lastFloor-floor)/2, int64(maxQuickGap)):
			// This node's wall clock still has the abandoned time, which must not return if the replica becomes the leader.
			s.mu.Unlock()
			c.loweredBy.Add(c.node.lower(floor))
			c.lowered.Add(1)
			continue
		case resets != c.seenResets.Load() && c.loweredBy.Load() > 0 && floor-start > c.loweredBy.Load()/2:
			// The shard has returned to the abandoned time, so the wall clock was right. A restart may replay both resets.
			s.mu.Unlock()
			c.node.Adjust(time.Duration(c.loweredBy.Swap(0)))
			continue
		case resets != c.seenResets.Load() && floor < c.lastFloor:
			s.advanceLocked(t, wall, 0)
			s.now = start
		case resets != c.seenResets.Load(): // applying the reset has taken time
			s.advanceLocked(t, wall, 0)
			s.now = max(start, min(wall, floor+s.now-c.lastFloor))
		case sets != c.seenSets.Load():
			s.advanceLocked(t, wall, 0)
			s.now, s.sawJump = o.plausibleStart(start, floor, offset), false
		}
		now, since := s.advanceLocked(t, wall, floor)
		if start > now && (!o.used || catchUp != nil && !s.sawJump && o.catchUp.Load() == catchUp) {
			now, _ = s.advanceLocked(t, wall, o.plausibleStart(start, floor, offset))
		}
		o.catchUp.CompareAndSwap(catchUp, nil)
		if floor > c.lastFloor || start != 0 && resets != c.seenResets.Load() { // applied shows a reset before resets does
			c.lastFloor = floor
		}
		if start != 0 {
			c.seenResets.Store(resets)
			c.seenSets.Store(sets)
		}
		gap := time.Duration(s.wall - now)
		s.mu.Unlock()
		return reading{now/int64(time.Millisecond) + skipped - offset, offset, gap, resets, since}
	}
}

func (c *slewedClock) skippedMillis() int64 {
	if c.skipped == nil {
		return 0
	}
	return c.skipped().Milliseconds()
}

// millis is like read, but returns only the time. Every event loop calls it for its reads, so it takes the lock only if
// the result would differ from the last one, or the clock is slewing.
func (c *slewedClock) millis() int64 {
	t, wall := c.readSource()
	s, skipped := &c.state, c.skippedMillis()
	offset := c.offsets.seen.Load() // the published date is cleared before it changes
	date := s.publishedMillis.Load()
	now := date + skipped - offset
	if date == wall/int64(time.Millisecond) && offset == c.offsets.current() && now >= c.applied() &&
		t.Sub(s.firstReading)-time.Duration(s.publishedElapsed.Load()) < time.Millisecond {
		return now
	}
	return c.read().millis
}

// advance is advanceLocked without a floor. The first call starts the clock at wall.
func (s *slewState) advance(t time.Time, wall int64) (now int64, since time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.started {
		s.started, s.firstReading, s.now, s.wall = true, t, wall, wall
		s.takeSuspension()
	}
	return s.advanceLocked(t, wall, 0)
}

// takeSuspension returns for how long the machine was suspended since the last call.
func (s *slewState) takeSuspension() (d time.Duration) {
	if s.suspended != nil {
		d = max((*s.suspended)()-s.lastSuspended, 0)
		s.lastSuspended += d
	}
	return d
}

// passLocked records a reading, adds a suspension to the clock, and returns the monotonic time since the previous reading.
// ok is false if the reading is outdated, because concurrent readings may arrive out of order.
func (s *slewState) passLocked(t time.Time, wall int64) (passed time.Duration, ok bool) {
	if passed = t.Sub(s.firstReading) - s.elapsed; passed < 0 {
		return 0, false
	}
	s.elapsed += passed
	jump := time.Duration(wall-s.wall) - passed
	if jump >= minSuspension {
		slept := min(s.takeSuspension(), jump)
		s.now, jump = s.now+int64(slept), jump-slept
	}
	s.sawJump = s.sawJump || jump.Abs() > maxUnslewedJump
	s.wall = wall
	return passed, true
}

// advanceLocked slews the clock for the time elapsed until reading t, and raises it to at least floor. It returns the new
// value and the monotonic time since the first reading. wall, floor and now are Unix nanoseconds.
func (s *slewState) advanceLocked(t time.Time, wall, floor int64) (now int64, since time.Duration) {
	switch passed, ok := s.passLocked(t, wall); {
	case !ok:
	case s.keepsPace && (time.Duration(wall-s.now)-passed).Abs() > maxQuickGap:
		s.now += int64(passed)
	default:
		s.now = slew(s.now, wall, passed)
	}
	s.now = max(s.now, floor)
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
	switch gap := time.Duration(wall-now) - passed; {
	case gap > maxQuickGap:
		return min(wall, now+int64(passed+passed/gainDivisor))
	case gap > maxUnslewedJump:
		return min(wall, now+int64(passed+passed/2))
	case gap >= 0:
		return wall
	case gap >= -maxQuickGap:
		return max(wall, now+int64(passed/2))
	default:
		return max(wall, now+int64(passed-passed/lossDivisor))
	}
}
