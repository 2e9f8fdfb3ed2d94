package keyspace

import "sync/atomic"

// Backlog is the tail of the log that was read at startup but has not been applied yet. Its commands are applied when
// their slot is first accessed, so to all other code the state appears up to date.
type Backlog interface {
	// Holds reports whether commands are pending for any of the keys' slots. The caller holds the shared lock.
	Holds(keys []Key) bool
	// Settle applies the pending commands of the keys' slots. It may block on the store.
	Settle(keys []Key) error
	// SettleAll applies all pending commands. An error terminates the process.
	SettleAll()
}

// stateLock is the lock of Keyspace.mu. Lock and RLock first apply the whole backlog, which may be slow. Callers that
// handle the backlog themselves, or do not depend on it, lock the embedded shardLock directly.
type stateLock struct {
	shardLock
	backlog atomic.Pointer[Backlog] // nil if there is no backlog
}

func (l *stateLock) Lock() {
	l.applyAllBacklog()
	l.shardLock.Lock()
}

func (l *stateLock) RLock() {
	l.applyAllBacklog()
	l.shardLock.RLock()
}

func (l *stateLock) applyAllBacklog() {
	if b := l.backlog.Load(); b != nil {
		(*b).SettleAll()
	}
}

// SetBacklog registers the part of the log that has not been applied yet. Pass nil once all of it has been applied.
func (ks *Keyspace) SetBacklog(b Backlog) {
	if b == nil {
		ks.mu.backlog.Store(nil)
		return
	}
	ks.mu.backlog.Store(&b)
}

// applyBacklog applies the pending commands of the keys' slots. It must be called without the lock.
func (ks *Keyspace) applyBacklog(keys []Key) error {
	if b := ks.mu.backlog.Load(); b != nil {
		return (*b).Settle(keys)
	}
	return nil
}

// Behind reports whether the backlog has pending commands for any of the keys' slots. The caller holds the shared lock.
func (ks *Keyspace) Behind(keys []Key) bool {
	b := ks.mu.backlog.Load()
	return b != nil && (*b).Holds(keys)
}

// MayWait reports whether the state allows single-key commands to be deferred to a backlog. It does not while any hash
// field or set member has a TTL, because the number of expired fields that are removed is limited per log entry, or
// while there are search indexes, which follow the changes in log order. The caller holds the lock.
func (ks *Keyspace) MayWait() bool { return len(ks.mu.indexes) == 0 && !ks.timedFieldsLocked() }

// Budget returns the memory budget of the front in bytes, or 0 if it is unlimited.
func (ks *Keyspace) Budget() int64 { return ks.budget.Load() }

// HasSlot reports whether all keys of a slot are resident in every database that is marked in used. The caller holds
// the shared lock.
func (ks *Keyspace) HasSlot(slot uint16, used *[Databases]bool) bool {
	for db, sp := range ks.mu.dbs {
		if used[db%Databases] && !sp.Complete(slot) {
			return false
		}
	}
	return true
}
