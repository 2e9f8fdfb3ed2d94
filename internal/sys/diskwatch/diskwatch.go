// Package diskwatch times the operations on a node's disk: how long the oldest one in flight has taken so far, and how long
// the completed ones took. It takes no locks, so it can be called under any lock, and read while the disk hangs.
//
// Large transfers take longer on any disk. An operation is therefore timed from the end of an allowance for its size.
package diskwatch

import (
	"sync/atomic"
	"time"
)

// Kind is a class of operations with similar latency.
type Kind int

// Clients wait for operations of the first two kinds.
const (
	// Append is a write of log entries or of a vote, as Raft waits for it: with any sync, and with the waits for the log's
	// other writers. Unlike the other kinds, it is not a single call of the kernel.
	Append Kind = iota
	// Read is a lookup, or a round of concurrent direct reads.
	Read
	// Sync is a sync of any file or directory.
	Sync
	// Bulk is a write, a sequential read, or a change of a directory.
	Bulk
	// Kinds is the number of kinds.
	Kinds
)

const (
	// MinRate is the lowest transfer rate of a healthy disk, in bytes per second.
	MinRate = 16 << 20
	// smallBytes is the size up to which an operation gets no allowance.
	smallBytes = 64 << 10
	// maxTracked is the number of concurrent operations of one kind that Oldest sees. Further ones are younger than those.
	maxTracked = 1 << trackedBits

	trackedBits = 7
)

// Monitor times the operations on one disk. It is safe for concurrent use. Begin and Wrap accept a nil Monitor, which
// times nothing.
type Monitor struct {
	now func() time.Duration
	// largeAppend is the end of the allowance of a large Append in flight, or 0. Appends share one log, so those that queue
	// behind it get its allowance too.
	largeAppend atomic.Int64

	kinds [Kinds]struct {
		inFlight     [maxTracked]atomic.Int64 // start times; 0 marks a free slot
		count, total atomic.Int64
	}
}

// New returns a Monitor that reads the given monotonic clock.
func New(now func() time.Duration) *Monitor { return &Monitor{now: now} }

// Operation is an operation in flight.
type Operation struct {
	monitor *Monitor
	kind    Kind
	large   bool
	start   time.Duration
	slot    *atomic.Int64 // nil if none was free
}

// Begin records the start of an operation that transfers the given number of bytes. The caller must call End.
func (m *Monitor) Begin(kind Kind, bytes int64) Operation {
	if m == nil {
		return Operation{}
	}
	op := Operation{monitor: m, kind: kind, large: bytes > smallBytes, start: m.now()}
	if ahead := m.largeAppend.Load(); kind == Append && ahead != 0 {
		op.start = max(op.start, time.Duration(ahead))
	}
	if op.large {
		if op.start += time.Duration(float64(bytes) / MinRate * float64(time.Second)); kind == Append {
			m.largeAppend.Store(int64(op.start))
		}
	}
	first := uint64(op.start) * 0x9e3779b97f4a7c15 >> (64 - trackedBits) // spreads concurrent operations over cache lines
	for i := range uint64(maxTracked) {
		if slot := &m.kinds[kind].inFlight[(first+i)%maxTracked]; slot.Load() == 0 && slot.CompareAndSwap(0, int64(op.start)<<1|1) {
			op.slot = slot
			break
		}
	}
	return op
}

// End records the end of the operation.
func (op Operation) End() {
	if op.monitor == nil {
		return
	}
	if op.large && op.kind == Append {
		op.monitor.largeAppend.CompareAndSwap(int64(op.start), 0)
	}
	k := &op.monitor.kinds[op.kind]
	k.total.Add(int64(max(op.monitor.now()-op.start, 0)))
	k.count.Add(1)
	if op.slot != nil {
		op.slot.Store(0)
	}
}

// Oldest returns the age of the oldest operation of a kind that is in flight, or 0 if there is none.
func (m *Monitor) Oldest(kind Kind) (age time.Duration) {
	now := m.now()
	for i := range m.kinds[kind].inFlight {
		if slot := m.kinds[kind].inFlight[i].Load(); slot != 0 {
			age = max(age, now-time.Duration(slot>>1))
		}
	}
	return age
}

// Totals returns the number of completed operations of a kind, and the sum of their durations.
func (m *Monitor) Totals(kind Kind) (count int64, total time.Duration) {
	return m.kinds[kind].count.Load(), time.Duration(m.kinds[kind].total.Load())
}

// Waiting reports whether a goroutine is waiting for the kernel to complete an operation. An Append does not count, because
// it may be waiting for a lock.
func (m *Monitor) Waiting() bool {
	for kind := Read; kind < Kinds; kind++ {
		for i := range m.kinds[kind].inFlight {
			if m.kinds[kind].inFlight[i].Load() != 0 {
				return true
			}
		}
	}
	return false
}
