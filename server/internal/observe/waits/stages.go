package waits

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// Stopwatch adds up the time of an activity. One goroutine at a time starts and stops it, and any may read it.
type Stopwatch struct {
	// state is twice the total while it is stopped. Otherwise it is odd, and its half is the total minus the time of the start.
	state atomic.Int64
}

// Start begins a period. The stopwatch must be stopped.
func (s *Stopwatch) Start(now time.Duration) { s.state.Add(1 - 2*int64(now)) }

// Stop ends the period.
func (s *Stopwatch) Stop(now time.Duration) { s.state.Add(2*int64(now) - 1) }

// Total returns the sum of all periods, including the current one up to now.
func (s *Stopwatch) Total(now time.Duration) time.Duration {
	state := s.state.Load()
	return time.Duration(state>>1) + time.Duration(state&1)*now
}

func (s *Stopwatch) isRunning() bool { return s.state.Load()&1 != 0 }

// span is an interval of time.
type span struct{ from, to time.Duration }

func (s span) overlap(other span) time.Duration {
	return max(min(s.to, other.to)-max(s.from, other.from), 0)
}

// MinLongEntry is the time from which a log entry can explain the delay of a request outside the log.
const MinLongEntry = 2 * time.Millisecond

// Stages times the work of a replica on its log. Any goroutine may read it.
type Stages struct {
	// Sync runs while entries are written to the log and synced.
	Sync Stopwatch

	apply      Stopwatch
	applyBegan atomic.Int64
	loading    atomic.Int64 // the part of apply that has loaded cold data
	mayLoad    bool         // belongs to the applying goroutine

	longEntries struct {
		lock.Leaf
		recent ring[span]
	}
}

// maxLongEntries is the number of long entries that Stages remembers.
const maxLongEntries = 16

// BeginApply records that the replica begins to apply an entry.
func (s *Stages) BeginApply(now time.Duration, hasColdData bool) {
	s.mayLoad = hasColdData
	s.applyBegan.Store(int64(now))
	s.apply.Start(now)
}

// Loaded records that the entry's data is in memory, and returns how long loading it has taken.
func (s *Stages) Loaded(now time.Duration) (took time.Duration) {
	if s.mayLoad {
		took = s.Applying(now)
		s.loading.Add(int64(took))
	}
	return took
}

// EndApply records the end of the entry.
func (s *Stages) EndApply(now time.Duration) {
	if began := time.Duration(s.applyBegan.Load()); now-began >= MinLongEntry {
		s.longEntries.Lock()
		defer s.longEntries.Unlock() // after Stop, so that InLongEntries sees the entry exactly once
		s.longEntries.recent.add(span{began, now}, maxLongEntries)
	}
	s.apply.Stop(now)
}

// Applying returns for how long the current entry has been applied, or 0 if there is none.
func (s *Stages) Applying(now time.Duration) time.Duration {
	if !s.apply.isRunning() {
		return 0
	}
	return max(now-time.Duration(s.applyBegan.Load()), 0)
}

// InLongEntries returns how much of an interval the replica has spent on recent long entries.
func (s *Stages) InLongEntries(from, to time.Duration) (total time.Duration) {
	s.longEntries.Lock()
	defer s.longEntries.Unlock()
	for _, entry := range s.longEntries.recent.items {
		total += entry.overlap(span{from, to})
	}
	if d := s.Applying(to); d >= MinLongEntry {
		total += min(d, to-from)
	}
	return total
}

// stageTotals is a reading of Stages.
type stageTotals struct{ sync, apply, loading time.Duration }

func (s *Stages) read(now time.Duration) stageTotals {
	return stageTotals{s.Sync.Total(now), s.apply.Total(now), time.Duration(s.loading.Load())}
}

// Commit times a batch from its first command until it is applied. The replica's work in that time counts as the batch's wait, even
// if it was done for earlier batches.
type Commit struct {
	Began, Ended time.Duration
	// Held is the time for which write admission has held the batch back, and Cause the reason.
	Held  time.Duration
	Cause string

	stages   *Stages
	idle     Wait
	before   stageTotals
	spent    Times
	hasEnded bool
}

// Begin resets and starts the commit. The time in which the replica does nothing will go to idle.
func (c *Commit) Begin(s *Stages, now time.Duration, idle Wait) {
	*c = Commit{Began: now, stages: s, idle: idle, before: s.read(now)}
}

// End divides the commit's time, unless it has ended before.
func (c *Commit) End(now time.Duration) {
	if c.hasEnded {
		return
	}
	c.Ended, c.hasEnded = max(now, c.Began), true
	idle, after := c.idle, c.stages.read(c.Ended)
	c.spent[idle] = c.Ended - c.Began
	c.spent.move(idle, WriteAdmission, c.Held)
	c.spent.move(idle, OtherCommand, after.apply-c.before.apply)
	c.spent.move(OtherCommand, DiskRead, after.loading-c.before.loading)
	c.spent.move(idle, LogSync, after.sync-c.before.sync)
}
