package raftfsm

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/lock"
)

// readAhead limits the memory that log replay uses. At startup Raft's main goroutine reads the whole tail of the log
// and queues thousands of entries for the FSM. readAhead blocks it while too many bytes are read but not applied.
type readAhead struct {
	limit      int64       // bytes
	lastAtOpen uint64      // last log index at open; readers of later entries never block
	running    atomic.Bool // the FSM has started; before that, Raft only scans the tail for configurations

	mu struct {
		lock.Leaf
		unapplied []readEntry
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

// isFull reports whether the entries that were read but not applied leave no room for the entry at index. Outside a
// replay the FSM is rarely more than a few entries behind, so the limit is lower.
func (r *readAhead) isFull(index, applied uint64) bool {
	if index > r.lastAtOpen {
		return r.dropApplied(applied) > r.limit/4
	}
	return r.dropApplied(applied) > r.limit
}

// add accounts for an entry that was read. During a replay it blocks while the limit is exceeded and the FSM is making
// progress.
func (r *readAhead) add(l *raft.Log, applied func() uint64) {
	if !r.running.Load() || l.Index > r.lastAtOpen && len(l.Data) <= maxEagerBytes || l.Index <= applied() {
		return
	}
	r.mu.Lock()
	r.mu.unapplied = append(r.mu.unapplied, readEntry{l.Index, int64(len(l.Data))})
	r.mu.bytes += int64(len(l.Data))
	r.mu.Unlock()
	if l.Index > r.lastAtOpen {
		return
	}
	before := applied()
	for idle := 0; idle < maxIdlePolls; idle++ {
		now := applied()
		if r.dropApplied(now) <= r.limit {
			return
		}
		if now != before {
			before, idle = now, 0
		}
		time.Sleep(readAheadPollInterval)
	}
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
