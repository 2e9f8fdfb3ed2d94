package keyspace

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

type (
	entryLock    struct{} // shardLock.entry
	evictionLock struct{} // Keyspace.eviction
	keysLock     struct{} // shardLock.latch
)

var _ = lock.Order(entryLock{}, evictionLock{}, keysLock{})

// shardLock is "the lock" of this package. It has two parts, so that a long log entry can let others in (admit.go):
//
//	latch  guards the memory of the state. A caller that "holds the lock" holds the latch.
//	entry  is held exclusively for the whole of a log entry.
//
// Lock and RLock pass through entry on their way to the latch, so their callers see the state only between entries. The
// methods for use during an entry take the latch directly.
type shardLock struct {
	_     cacheLinePad // every reader writes to the latch, and only reads the fields around it
	latch lock.RWMutex[keysLock]
	entry lock.RWMutex[entryLock]

	clock         func() time.Duration // may be nil
	lockedAt      time.Duration        // guarded by the exclusive latch
	exclusiveTime atomic.Int64         // time.Duration
	_             cacheLinePad
}

type cacheLinePad [64]byte

// Lock takes the exclusive lock between log entries.
func (l *shardLock) Lock() {
	l.entry.RLock()
	l.lockDuringEntry()
	l.entry.RUnlock()
}

// lockDuringEntry takes the exclusive lock without waiting for the end of a long log entry. The caller may only add or
// drop clean entries, and free deleted data.
func (l *shardLock) lockDuringEntry() {
	l.latch.Lock()
	if l.clock != nil {
		l.lockedAt = l.clock()
	}
}

// Unlock releases the exclusive lock.
func (l *shardLock) Unlock() {
	if l.clock != nil {
		l.exclusiveTime.Add(int64(l.clock() - l.lockedAt))
	}
	l.latch.Unlock()
}

// RLock takes the shared lock between log entries.
func (l *shardLock) RLock() {
	l.entry.RLock()
	l.latch.RLock()
	l.entry.RUnlock()
}

// rLockDuringEntry takes the shared lock without waiting for the end of a long log entry. The caller may see a part of
// the entry's changes.
func (l *shardLock) rLockDuringEntry() { l.latch.RLock() }

// TryRLock is like RLock, but returns false instead of blocking.
func (l *shardLock) TryRLock() bool {
	if !l.entry.TryRLock() {
		return false
	}
	defer l.entry.RUnlock()
	return l.latch.TryRLock()
}

// RUnlock releases the shared lock.
func (l *shardLock) RUnlock() { l.latch.RUnlock() }

// Lock takes the exclusive lock in order to apply a log entry, and sets the entry's memory limit. It does not apply the
// backlog: the caller must have done so for the entry's keys.
func (ks *Keyspace) Lock() {
	ks.mu.entry.Lock()
	ks.mu.lockDuringEntry()
	ks.front.SetEntryLimit(entryLimit(ks.budget.Load(), ks.front.Resident()))
	ks.beginEntryLocked()
}

// Unlock ends the log entry that Lock began, publishes the front's memory use, and releases the exclusive lock.
func (ks *Keyspace) Unlock() {
	waiters := ks.endEntry()
	ks.front.SetEntryLimit(0)
	ks.publishAndUnlock()
	ks.mu.entry.Unlock()
	for _, wake := range waiters {
		wake()
	}
}

// publishAndUnlock releases the exclusive lock for a caller that has changed the size of the front.
func (ks *Keyspace) publishAndUnlock() {
	ks.publishMemoryLocked()
	ks.mu.Unlock()
}

// RLock takes the shared lock for a Reading transaction, between log entries. It does not apply the backlog, so the
// caller must check Behind.
func (ks *Keyspace) RLock() { ks.mu.RLock() }

// RLockDuringEntry is like RLock, but does not wait for the end of a long log entry. If InLongEntry is true, the caller
// must check Unchanged before it reads a key.
func (ks *Keyspace) RLockDuringEntry() { ks.mu.rLockDuringEntry() }

// TryRLock is like RLock, but returns false instead of blocking.
func (ks *Keyspace) TryRLock() bool { return ks.mu.TryRLock() }

// RUnlock releases the shared lock.
func (ks *Keyspace) RUnlock() { ks.mu.RUnlock() }

// ExclusiveTime returns for how long the exclusive lock has been held in total, by Options.Clock.
func (ks *Keyspace) ExclusiveTime() time.Duration { return time.Duration(ks.mu.exclusiveTime.Load()) }
