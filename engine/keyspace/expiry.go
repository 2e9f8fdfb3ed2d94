package keyspace

import (
	"bytes"
	"time"

	"github.com/larder-db/larder/engine/front"
)

// FindExpired returns about limit keys that have expired at now, or that have expired fields or notes. It searches the
// store's expiry index, and the given number of front segments per database. The leader then proposes their deletion by
// name. more reports that the next call should follow at once. pace is called between bounded steps. Calls must not
// overlap.
//
// Claimed databases are skipped. So is a key that cannot be read: the error is returned together with the other keys.
func (ks *Keyspace) FindExpired(now int64, limit, segments int, pace func()) (keys []Key, more bool, err error) {
	search := indexSearch{ks: ks, limit: limit, pace: pace}
	more = search.run(now - 1) // a key expires after its deadline, not at it
	keys = search.keys
	limit += len(keys) / 2 // a backlog in the store does not starve the front
	for db := range ks.databasesWithTTL() {
		for left, inPass := segments, true; inPass && left > 0 && len(keys) < limit; left -= dueStep {
			keys, inPass = ks.findDueResident(db, now, keys)
		}
		if db < Databases {
			ks.surveyDB(db, now)
		}
	}
	return keys, more || len(keys) >= limit, search.err
}

// ExpiryBacklog describes the expired keys in the store that the search has not reached yet.
type ExpiryBacklog struct {
	Keys int64         // an estimate
	Lag  time.Duration // since the earliest of them has expired
}

// ExpiryBacklog returns the backlog at now, as of the last call of FindExpired.
func (ks *Keyspace) ExpiryBacklog(now int64) (b ExpiryBacklog) {
	p := ks.due.progress()
	if !p.behind {
		return b
	}
	b.Lag = time.Duration(max(now-p.searched.At, 0)) * time.Millisecond
	share, err := ks.store.DueShare(p.searched, now)
	if err != nil {
		return b // the search reports it
	}
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	for _, sp := range ks.mu.dbs {
		b.Keys += int64(share * float64(sp.Timed()+sp.TimedFields()))
	}
	return b
}

const (
	dueStep    = 1024 // segments examined per acquisition of the lock; most are skipped quickly
	surveyStep = 8    // the same for a survey, which reads every entry

	// On average, a step of a survey reads at most surveyEntries, or the share of a database that completes a pass in surveyPassSteps.
	// Keys with a common hash tag fill segments of about a thousand entries.
	surveyEntries   = 64
	surveyPassSteps = 2048
)

// findDueResident continues the pass over a database's resident keys, and appends the expired ones in owned slots. more
// is false at the end of the pass.
func (ks *Keyspace) findDueResident(db int, now int64, keys []Key) (_ []Key, more bool) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	sp, next := ks.mu.dbs[db], &ks.due.nextSlots[db]
	if sp.Timed()+sp.TimedFields() == 0 || ks.Claimed().Has(db) {
		return keys, false
	}
	*next = ks.front.Due(sp, *next, now, dueStep, func(slot uint16, key []byte) bool {
		owned := ks.SlotsOf(db).State(slot) == Owned
		if owned {
			keys = append(keys, Key{db % Databases, bytes.Clone(key)})
		}
		return owned
	})
	if *next < front.Slots {
		return keys, true
	}
	*next = 0
	return keys, false
}

// surveyDB adds the next few segments of a database to its TTL statistics. It returns false if the database has no keys
// with a TTL.
func (ks *Keyspace) surveyDB(db int, now int64) (timed bool) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	sp := ks.mu.dbs[db]
	if sp.Timed() == 0 {
		return false
	}
	h, seen := &ks.due.surveyCursors[db], &ks.due.ttlStats[db]
	left := max(surveyEntries, sp.Len()/surveyPassSteps) - h.excess
	for segments := 0; segments < surveyStep && left > 0; segments++ {
		to := ks.front.Range(sp, h.slot, h.hash, 1, func(r front.Record) {
			seen.add(&r, now)
			left--
		})
		if h.slot, h.hash = to.Slot, to.Hash; to.Slot >= front.Slots {
			h.slot, h.hash = 0, 0
			seen.publish(true)
		}
	}
	h.excess = max(-left, 0)
	seen.publish(false)
	return true
}
