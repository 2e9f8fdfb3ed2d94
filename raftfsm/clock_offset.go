package raftfsm

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
)

// When the wall clock steps, the leader's next entry corrects the offset between the shard's steady time and its dates
// (keyspace/clock_offset.go). A replica that was running then keeps its steady time. One that starts later derives it from the
// wall clock and the newest offset that it knows, and revises it if it learns of another: downward at once, but upward,
// which expires keys, only after its peers have confirmed its wall clock.

// ClockCorrections is what a Group needs to correct its clock. The methods must not block.
type ClockCorrections interface {
	// Offset returns the offset in the Engine's state, in milliseconds. It must not take a lock.
	Offset() int64
	// Enabled reports whether this replica may log corrections as a leader.
	Enabled() bool
	// IsStandby reports whether the corrections are those of another cluster, whose wall clock may differ. It must not take a lock.
	IsStandby() bool
	// Confirmed reports whether most nodes have agreed with the wall clock after the given reading of Options.Clock.
	Confirmed(after time.Time) bool
	// Setbacks returns by how much the wall clock was behind its earlier settings before the machine's last reboot.
	Setbacks() []time.Duration
}

type noCorrections struct{}

func (noCorrections) Offset() int64             { return 0 }
func (noCorrections) Setbacks() []time.Duration { return nil }
func (noCorrections) Enabled() bool             { return false }
func (noCorrections) IsStandby() bool           { return false }
func (noCorrections) Confirmed(time.Time) bool  { return false }

const (
	// Offsets that differ by at most offsetJitter milliseconds measure the same step.
	offsetJitter = 100
	// The repair of a clock may be less than its backward step by a quarter, and by at most maxSetbackMargin.
	maxSetbackMargin = 12 * time.Hour
	// maxTailScan limits the search for the last command in the log.
	maxTailScan = 1024
)

// offsetState is the part of a slewedClock that deals with the offset.
type offsetState struct {
	host     ClockCorrections
	tail     atomic.Pointer[logTail] // nil once it is replayed
	proposed int64                   // the offset of the last correction; guarded by Group.proposeMu
	setbacks []time.Duration         // the result of ClockCorrections.Setbacks

	// These change under slewState.mu.
	seen      atomic.Int64              // the offset on which the state is based
	used      bool                      // the offset has been other than 0
	changedAt atomic.Pointer[time.Time] // when seen last changed; nil if it has not

	// catchUp equals changedAt while the steady time may yet be revised upward, and is nil otherwise.
	catchUp atomic.Pointer[time.Time]
}

// logTail describes the last command that the log had when the replica opened. Its offset is used during the replay, in which
// a leader already stamps entries.
type logTail struct {
	engine.Header
	replayed func() bool
}

// readLogTail returns nil if no command has to be replayed, or if the log is damaged, which the replay reports.
func (g *Group) readLogTail() *logTail {
	last, err := g.opts.Log.LastIndex()
	for index := last; err == nil && index > g.opts.Engine.AppliedIndex() && last-index < maxTailScan; index-- {
		var l raft.Log
		if err = g.opts.Log.GetLog(index, &l); err != nil || l.Type != raft.LogCommand {
			continue
		}
		if h, _, err := engine.DecodeHeader(l.Data); err == nil {
			return &logTail{h, func() bool { return g.opts.Engine.AppliedIndex() >= index || g.barrierTerm.Load() != 0 }}
		}
	}
	return nil
}

// useOffsets must precede the first reading. tail may be nil.
func (c *slewedClock) useOffsets(host ClockCorrections, tail *logTail) {
	o, s := &c.offsets, &c.state
	o.host = host
	o.setbacks = host.Setbacks()
	o.tail.Store(tail)
	offset := o.current()
	o.seen.Store(offset)
	o.used = offset != 0
	s.now = o.plausibleStart(s.now, (c.applied()+offset-c.skippedMillis())*int64(time.Millisecond), offset)
	s.publishedMillis.Store(0)
}

// current returns the newest known offset.
func (o *offsetState) current() int64 {
	if tail := o.tail.Load(); tail != nil {
		return tail.Offset
	}
	return o.host.Offset()
}

func (o *offsetState) checkReplayed() {
	if tail := o.tail.Load(); tail != nil && tail.replayed() {
		o.tail.Store(nil)
	}
}

// confirmedCatchUp returns catchUp if the wall clock has been confirmed since, and otherwise nil.
func (o *offsetState) confirmedCatchUp() *time.Time {
	if at := o.catchUp.Load(); at != nil && o.host.Confirmed(*at) {
		return at
	}
	return nil
}

// plausibleStart returns the date at which to start, given the node's time and the date of the last entry in Unix nanoseconds.
// If dates were set back, and the node's time makes up for most of that, then the wall clock may have been wrong and repaired since.
// Counting the difference as downtime would expire keys early, so it is left out even though it may be real.
func (o *offsetState) plausibleStart(start, lastDate, offset int64) int64 {
	if tail := o.tail.Load(); tail != nil {
		lastDate = max(lastDate, tail.Clock*int64(time.Millisecond))
	}
	if lastDate <= 0 { // the replica is empty
		return start
	}
	gap, repair := time.Duration(start-lastDate), time.Duration(0)
	for _, back := range append([]time.Duration{time.Duration(-offset) * time.Millisecond}, o.setbacks...) {
		if back > maxQuickGap && gap >= back-min(back/4, maxSetbackMargin) {
			repair = max(repair, min(back, gap))
		}
	}
	return start - int64(repair)
}

// followOffsetLocked bases the state on a new offset, at a reading of the source. The caller applies the floor.
func (c *slewedClock) followOffsetLocked(t time.Time, wall, offset int64) {
	o, s := &c.offsets, &c.state
	s.advanceLocked(t, wall, 0)
	change := (offset - o.seen.Load()) * int64(time.Millisecond)
	s.now, c.lastFloor = s.now+change, c.lastFloor+change
	s.publishedMillis.Store(0)
	o.seen.Store(offset)
	o.used = true
	o.changedAt.Store(&t)
	o.catchUp.Store(nil)
	switch gap := time.Duration(s.wall - s.now); {
	case gap < -maxQuickGap:
		s.now = s.wall
	case gap > maxQuickGap && !s.sawJump && !o.host.IsStandby():
		o.catchUp.Store(&t)
	}
}

// stamp returns a header with the times of an entry that a leader proposes at a reading. isCurrent reports whether the leader
// has applied all entries of earlier terms. The caller holds Group.proposeMu.
func (c *slewedClock) stamp(r reading, isCurrent func() bool) engine.Header {
	o, offset := &c.offsets, r.offset
	if r.gap.Abs() > maxQuickGap && o.host.Enabled() {
		o.catchUp.Store(nil) // it would shorten the TTLs that this entry sets
		var changedAt time.Time
		if at := o.changedAt.Load(); at != nil {
			changedAt = *at
		}
		if isCurrent() && o.host.Confirmed(changedAt) {
			offset += r.gap.Round(time.Millisecond).Milliseconds()
			for _, known := range []int64{o.proposed, 0} { // a correction may be in flight, or the step may undo all others
				if max(offset-known, known-offset) <= offsetJitter {
					offset = known
				}
			}
			o.proposed = offset
		}
	}
	return engine.Header{Clock: r.millis + offset, Offset: offset, Correction: offset - r.offset, OddResets: r.resets%2 == 1}
}

// Date returns Now plus the shard's offset, in Unix milliseconds.
func (g *Group) Date() int64 {
	r := g.clock.read()
	return r.millis + r.offset
}
