package raftfsm

import (
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// The useful range of Options.ReadAhead. With less than a batch of small entries, a replay would wait for each of them.
const (
	MinReadAhead = 8 << 20
	MaxReadAhead = 32 << 20
)

// readAhead limits the memory that log replay uses. At startup Raft's main goroutine reads the whole tail of the log
// and queues thousands of entries for the FSM. readAhead blocks it while too many bytes are read but not applied.
type readAhead struct {
	limit      int64       // bytes
	lastAtOpen uint64      // last log index at open; readers of later entries never block
	running    atomic.Bool // the FSM has started; before that, Raft only scans the tail for configurations

	mu struct {
		lock.Leaf
		unapplied []readEntry // sorted by index; a leader also reads entries for its followers, in any order
		bytes     int64
	}
}

// readEntry is the index and size of an entry that was read but not yet applied.
type readEntry struct {
	index uint64
	bytes int64
}

const (
	readAheadPollInterval = time.Millisecond
	maxIdlePolls          = 5 // polls without progress before the reader continues: the FSM may need the batch being read
)

// isFull reports whether the entries that were read but not applied leave no room for a large one. Large entries get only a
// quarter of the limit: all of them can be in one batch, which Raft keeps in memory until its last entry is applied.
func (r *readAhead) isFull(applied uint64) bool {
	return r.dropApplied(applied) > r.limit/4
}

// add accounts for an entry that was read. During a replay it blocks while the entries up to this one exceed the limit
// and the FSM is making progress. Later entries do not count, because the FSM needs this one first.
func (r *readAhead) add(l *raft.Log, applied func() uint64) {
	if !r.running.Load() || l.Index > r.lastAtOpen && len(l.Data) <= maxEagerBytes || l.Index <= applied() {
		return
	}
	r.mu.Lock()
	r.mu.unapplied = slices.Insert(r.mu.unapplied, r.firstAfterLocked(l.Index), readEntry{l.Index, int64(len(l.Data))})
	r.mu.bytes += int64(len(l.Data))
	r.mu.Unlock()
	if l.Index > r.lastAtOpen {
		return
	}
	before := applied()
	for idle := 0; idle < maxIdlePolls; idle++ {
		now := applied()
		if bytes := r.dropApplied(now); bytes <= r.limit || bytes-r.bytesAfter(l.Index) <= r.limit {
			return
		}
		if now != before {
			before, idle = now, 0
		}
		time.Sleep(readAheadPollInterval)
	}
}

// firstAfterLocked returns the position in unapplied of the first entry after index.
func (r *readAhead) firstAfterLocked(index uint64) int {
	return sort.Search(len(r.mu.unapplied), func(n int) bool { return r.mu.unapplied[n].index > index })
}

// bytesAfter returns the size of the unapplied entries after index that were read.
func (r *readAhead) bytesAfter(index uint64) (bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.mu.unapplied[r.firstAfterLocked(index):] {
		bytes += e.bytes
	}
	return bytes
}

// dropApplied forgets the entries up to applied and returns the size of the remaining ones.
func (r *readAhead) dropApplied(applied uint64) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for n < len(r.mu.unapplied) && r.mu.unapplied[n].index <= applied {
		r.mu.bytes -= r.mu.unapplied[n].bytes
		n++
	}
	r.mu.unapplied = r.mu.unapplied[n:]
	return r.mu.bytes
}
