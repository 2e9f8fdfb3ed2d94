package work

import (
	"sync/atomic"
	"time"
)

// counters are the totals of one kind.
type counters struct {
	cpu, rest, bytes     atomic.Int64
	slices, urgentSlices atomic.Uint64
	recentSlices         atomic.Uint64 // since TakeActive
	paused               atomic.Int64  // tasks that are sleeping or yielding now
}

// Stats describes all tasks of one kind since the node started.
type Stats struct {
	CPU          time.Duration // an estimate, without garbage collection
	Rest         time.Duration // sleeps that the scheduler has imposed
	Bytes        int64         // read or written, for the kinds that count them
	Slices       uint64
	UrgentSlices uint64
}

// Stats returns the totals of a kind.
func (s *Scheduler) Stats(k Kind) Stats {
	c := &s.kinds[k]
	return Stats{
		CPU:          time.Duration(c.cpu.Load()),
		Rest:         time.Duration(c.rest.Load()),
		Bytes:        c.bytes.Load(),
		Slices:       c.slices.Load(),
		UrgentSlices: c.urgentSlices.Load(),
	}
}

// Slices returns the number of slices that all tasks have worked, most of them for under a millisecond.
func (s *Scheduler) Slices() (n uint64) {
	for k := range Kinds {
		n += s.kinds[k].slices.Load()
	}
	return n
}

// minActiveSlices between two calls of TakeActive distinguish a task that works from one that polls.
const minActiveSlices = 3

// TakeActive returns the kinds that have worked since the previous call. It is called about ten times per second.
func (s *Scheduler) TakeActive() (active KindSet) {
	for k := range Kinds {
		if s.kinds[k].recentSlices.Swap(0) >= minActiveSlices {
			active |= 1 << k
		}
	}
	return active
}
