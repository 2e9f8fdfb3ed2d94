package keyspace

// Backlog is the tail of the log that was read at startup but has not been applied yet. Its commands are applied when
// their slot is first accessed. Taking the lock applies nothing. An operation that depends on the contents of keys first calls
// applyBacklog if it can name them, and otherwise applyWholeBacklog. The backlog grows only during startup, so once per operation is enough.
// Deferred commands change nothing but their keys.
type Backlog interface {
	// Holds reports whether commands are pending for any of the keys' slots. The caller holds the shared lock.
	Holds(keys []Key) bool
	// Settle applies the pending commands of the keys' slots. It may block on the store.
	Settle(keys []Key) error
	// SettleAll applies all pending commands. An error terminates the process.
	SettleAll()
}

// SetBacklog registers the part of the log that has not been applied yet. Pass nil once all of it has been applied.
func (ks *Keyspace) SetBacklog(b Backlog) {
	if b == nil {
		ks.backlog.Store(nil)
		return
	}
	ks.backlog.Store(&b)
}

// applyBacklog applies the pending commands of the keys' slots. It must be called without the lock.
func (ks *Keyspace) applyBacklog(keys []Key) error {
	if b := ks.backlog.Load(); b != nil {
		return (*b).Settle(keys)
	}
	return nil
}

// applyWholeBacklog applies all pending commands, which may take as long as a replay. It must be called without the lock.
func (ks *Keyspace) applyWholeBacklog() {
	if b := ks.backlog.Load(); b != nil {
		(*b).SettleAll()
	}
}

// Behind reports whether the backlog has pending commands for any of the keys' slots. The caller holds the shared lock.
func (ks *Keyspace) Behind(keys []Key) bool {
	b := ks.backlog.Load()
	return b != nil && (*b).Holds(keys)
}

// MayWait reports whether the state allows single-key commands to be deferred to a backlog. It does not while any hash
// field or set member has a TTL, because the number of expired fields that are removed is limited per log entry, or
// while there are search indexes, which follow the changes in log order. The caller holds the lock.
func (ks *Keyspace) MayWait() bool { return len(ks.catalog().indexes) == 0 && !ks.timedFieldsLocked() }

// HasIndexesOrFeeds reports whether the shard has something that follows its changes in log order. It needs no lock.
func (ks *Keyspace) HasIndexesOrFeeds() bool {
	c := ks.catalog()
	return len(c.indexes) > 0 || c.feeds != nil
}

// LargeCollectionChanges returns a number that rises when a large collection is created, or one of its nodes changes. The caller holds
// the lock.
func (ks *Keyspace) LargeCollectionChanges() uint64 { return ks.mu.lastCollection + ks.mu.nodeChanges }

// ExceedsBudget reports whether the data did not fit into the front at the last call of Measure. It needs no lock.
func (ks *Keyspace) ExceedsBudget() bool { return ks.memory.exceedsBudget.Load() }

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
