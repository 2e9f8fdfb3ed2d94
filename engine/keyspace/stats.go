package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

// Stored returns the approximate number of keys in the store.
func (ks *Keyspace) Stored() int64 { return ks.storedKeys.Load() }

// UsedDatabases returns one more than the number of the highest non-empty database, or 0 if all are empty.
func (ks *Keyspace) UsedDatabases() int {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.usedDatabasesLocked()
}

func (ks *Keyspace) usedDatabasesLocked() int {
	n := Databases
	for n > 0 && ks.mu.dbs[n-1].Len() == 0 {
		n--
	}
	return n
}

// Stats holds statistics of a keyspace.
type Stats struct {
	front.Stats
	Keys    [Databases]int64 // live keys per database, excluding importing and foreign slots
	Timed   [Databases]int64 // keys with a TTL
	Fields  [Databases]int64 // hashes and sets with field TTLs
	Due     [Databases]int64 // average expiry time of resident keys, Unix milliseconds; 0 if unknown
	Stale   int64            // expired keys found by the last pass over the front
	Looked  int64            // all keys with a TTL found by that pass
	Nodes   int64            // nodes of large collections
	Notes   int64            // see notes.go
	Budget  int64
	Evicted int64 // total bytes of clean entries dropped from the front
	Misses  int64 // number of requests for cold keys and nodes
	Cold    bool  // some keys may be cold
}

// Len returns the number of keys in a database, excluding importing and foreign slots. It may read the store, and returns 0 if that fails.
func (ks *Keyspace) Len(db int) int64 {
	var tx Tx
	tx.Begin(ks, Detached, db, 0, 0)
	return tx.Len(db)
}

// Stats returns the keyspace's statistics. They do not include the backlog, and assume that deferred lookups will find their keys.
func (ks *Keyspace) Stats() (s Stats) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	ks.readStatsLocked(&s)
	return s
}

// TryStats sets s to Stats and returns Changes, unless that would have to wait for the lock.
func (ks *Keyspace) TryStats(s *Stats) (changes int64, ok bool) {
	if !ks.mu.TryRLock() {
		return 0, false
	}
	defer ks.mu.RUnlock()
	ks.readStatsLocked(s)
	return ks.mu.changes, true
}

func (ks *Keyspace) readStatsLocked(s *Stats) {
	*s = Stats{}
	s.Stats, s.Cold = ks.front.Stats(), !ks.front.AllComplete()
	s.Budget, s.Evicted, s.Misses = ks.budget.Load(), ks.evictedBytes.Load(), ks.fills.requests.Load()
	for _, sp := range ks.mu.dbs[Databases:] {
		s.Notes += sp.Len()
	}
	for db, sp := range ks.mu.dbs[:Databases] {
		d := &ks.due.ttlStats[db]
		s.Stale += d.lastExpired.Load()
		s.Looked += d.lastSeen.Load()
		s.Nodes += sp.Nodes.Len()
		if sp.Len() == 0 {
			continue
		}
		s.Keys[db], s.Timed[db] = ks.estimatedCountsLocked(sp, ks.visibleLen(db))
		s.Fields[db] = sp.TimedFields()
		s.Due[db] = value.ShiftInstant(d.meanDeadline.Load(), ks.ClockOffset())
	}
	s.Freeing += int64(len(ks.mu.toFree))
	s.Freed += ks.mu.freedCollections
}
