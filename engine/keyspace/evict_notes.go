package keyspace

import (
	"bytes"

	"github.com/larder-db/larder/engine/store"
)

// chooseNotes chooses keys of which only a Stale or Absent note remains. They are evicted before all others. left is
// the number of bytes still to be freed.
func (v *Victims) chooseNotes(want int64, limit int) (keys []Key, left int64) {
	keys, want = v.chooseResidentNotes(want, limit)
	for db := 0; db < Databases && want > 0 && len(keys) < limit; db++ {
		if v.covers(db) {
			keys, want = v.chooseColdNotes(db, keys, want, limit)
		}
	}
	return keys, want
}

// chooseColdNotes appends keys of a database whose Stale or Absent notes are only in the store. It continues where the
// last call stopped, and gives up after two runs of records without any.
func (v *Victims) chooseColdNotes(db int, keys []Key, want int64, limit int) (_ []Key, left int64) {
	var reader runReader
	cursor := &v.noteCursors[db]
	for misses := 0; misses < 2 && want > 0 && len(keys) < limit; {
		v.ks.mu.RLock()
		sp := v.ks.mu.dbs[notesDB(db)]
		anyCold := sp.Timed() > 0 && !sp.AllComplete()
		v.ks.mu.RUnlock()
		if !anyCold {
			break
		}
		cursor.Namespace = sp.Number
		list, _ := reader.read(v.ks, *cursor, handStep+1) // after an error, other keys are evicted instead
		if *cursor = (store.Position{}); len(list) > handStep {
			*cursor, list = list[handStep].position, list[:handStep]
		}
		before := len(keys)
		v.ks.mu.RLock()
		for _, r := range list {
			if want <= 0 || len(keys) >= limit {
				*cursor = r.position
				break
			}
			l := v.ks.front.Find(sp, r.position.Slot, r.position.Hash, r.key)
			if r.expire != 0 && !l.Known() && !l.Final() && v.ownsKey(db, r.key) && v.markChosen(Key{db, r.key}) {
				keys, want = append(keys, Key{db, bytes.Clone(r.key)}), want-r.bytes
			}
		}
		v.ks.mu.RUnlock()
		if len(keys) == before {
			misses++
		}
	}
	return keys, want
}
