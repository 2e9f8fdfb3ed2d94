package keyspace

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/limiter"
)

// Coordination state is not cached data, so every policy spares it:
//
//   - Locks, keys marked with BLESS and the streams of feeds are protected. Apply never evicts them, and the choice
//     avoids them only so that it makes progress. The progress of an import is no key, and is never chosen.
//   - Rate limiters are chosen only if no other key is found. They can be numerous enough to fill a database.
//   - Jobs are the collections without a TTL in a database that is marked as a queue (queues.go). The caller decides when
//     they may be chosen, because that depends on other databases and shards.

// protects reports whether the note protects its key from eviction.
func (n *Note) protects() bool { return n.Kept || n.Kind == Locked }

// IsLock reports whether an existing key is a lock that CACHE.LOCK has granted.
func (tx *Tx) IsLock(db int, key []byte) bool { return tx.Note(db, key).Kind == Locked }

// isProtectedLocked reports whether a key is protected from eviction. ifCold is the result if its note is cold. Should
// that be wrongly false, Apply keeps the key and loads the note, so the key is not chosen again.
func (v *Victims) isProtectedLocked(db int, key []byte, ifCold bool) bool {
	protected := v.ks.Feeds().IsStream(db, key)
	if sp := v.ks.mu.dbs[notesDB(db)]; !protected && sp.Len() > 0 {
		if l := v.ks.front.Find(sp, Slot(key), v.ks.hash(key), key); l.Known() {
			it := v.ks.front.Item(&l)
			n := decodeNote(&it)
			protected = !it.Tombstone && n.protects()
		} else {
			protected = ifCold && !l.Final()
		}
	}
	v.sawProtected = v.sawProtected || protected
	return protected
}

// SpareJobs makes v and its hands choose no jobs. It must be called before they are used.
func (v *Victims) SpareJobs() { v.sparesJobs = true }

// isJob reports whether a key of a queue's database is a job.
func isJob(kind value.Kind, expire int64) bool { return expire == 0 && !kind.IsWhole() }

// sparesJob reports whether a key must be skipped because it is a job.
func (v *Victims) sparesJob(kind value.Kind, expire int64) bool {
	spared := v.sparesJobs && isJob(kind, expire)
	v.sawProtected = v.sawProtected || spared
	return spared
}

// jobSampleRuns is the number of runs of keys from which JobBytes extrapolates.
const jobSampleRuns = 8

// JobBytes estimates how many bytes of a queue's database are in jobs. It must be called without the lock.
func (ks *Keyspace) JobBytes(db int, random func() uint64) (int64, error) {
	v := ks.NewVictims(random)
	v.SpareJobs()
	var reader runReader
	var keys, inJobs, inOthers float64
	for range jobSampleRuns {
		list, err := v.sampleRun(&reader, db, coldRunLength)
		if err != nil {
			return 0, err
		}
		ks.mu.RLock()
		for _, r := range list {
			if _, exists := ks.refreshRecordLocked(db, &r); !exists {
				continue
			}
			keys++
			if isJob(r.kind, r.expire) {
				inJobs += float64(r.bytes)
			} else {
				inOthers += float64(r.bytes)
			}
		}
		ks.mu.RUnlock()
	}
	if keys == 0 {
		return 0, nil
	}
	// A sample easily misses a few long lists. They show in the bytes that the other keys do not explain.
	size := ks.DatabaseSize(db)
	if others := int64(inOthers / keys * float64(size.Keys)); others < size.Bytes/2 {
		return size.Bytes - others, nil
	}
	return int64(float64(size.Bytes) * inJobs / (inJobs + inOthers)), nil
}

// isLimiter reports whether an item, whose value may be cut short, is the state of a rate limiter.
func isLimiter(it *front.Item) bool {
	return it.Expire != 0 && it.Kind == value.String && it.Enc != value.Large && limiter.IsState(it.Value)
}

// spares reports whether a key must be skipped, given whether it is a rate limiter.
func (v *Victims) spares(limiter bool) bool {
	spared := limiter && !v.takesLimiters
	v.sawLimiter = v.sawLimiter || spared
	return spared
}

// sawSpared reports whether the search has skipped a protected key, a job or a rate limiter.
func (v *Victims) sawSpared() bool { return v.sawProtected || v.sawLimiter }

// maxNotesPerKey bounds the notes that are read for a run of keys. Notes of absent keys may lie between theirs.
const maxNotesPerKey = 4

// readForEviction is read for a database, including the keys that await their first checkpoint. It also marks the records
// that a stored note protects. Notes are stored in the same order as their keys, so that takes one more short scan.
func (r *runReader) readForEviction(ks *Keyspace, db int, from store.Position, maxKeys int) ([]storedRecord, error) {
	list, err := r.read(ks, from, maxKeys)
	if err == nil {
		list = r.addUnsaved(ks, db, from, maxKeys)
	}
	notes, hasCold := ks.coldNotesOf(db)
	if err != nil || len(list) == 0 || !hasCold {
		return list, err
	}
	from.Namespace = notes
	rest, left := list, maxNotesPerKey*maxKeys
	err = ks.store.ScanHeads(store.InNamespace(notes).From(from), func(p store.Position, key []byte, head store.Head) bool {
		i, found := slices.BinarySearchFunc(rest, p, func(r storedRecord, p store.Position) int {
			return compareInNamespace(r.position, p)
		})
		if rest = rest[i:]; found && bytes.Equal(rest[0].key, key) {
			rest[0].protected = isProtectingNote(head)
		}
		left--
		return len(rest) > 0 && left > 0
	})
	return list, err
}

// coldNotesOf returns the namespace of a database's notes, and whether some of them are cold.
func (ks *Keyspace) coldNotesOf(db int) (namespace uint32, hasCold bool) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	notes := ks.mu.dbs[notesDB(db)]
	return notes.Number, notes.Len() > 0 && !notes.AllComplete()
}

// isProtectingNote reports whether a stored note protects its key from eviction.
func isProtectingNote(head store.Head) bool {
	it, _ := decodeRecord(head.Bytes) // Apply reports a malformed note
	n := decodeNote(&it)
	return n.protects()
}
