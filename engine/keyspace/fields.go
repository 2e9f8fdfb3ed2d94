package keyspace

import (
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Fields of hashes whose time has come. No command sees one: a hash leaves them out by the transaction's clock, and a hash without others is
// no key, but for walks over all keys. Members of sets behave the same way. Ended fields are removed in the background alone, by LARDER.EXPIRE, a bounded number with each entry of the log.
//
// A field has ended for good once the log's clock is past its deadline. A read may be ahead of that clock: another leader, or an entry
// that is under way, could then still find the field. So a read that has to know of such a field is Due, and follows an entry that names
// the key. A hash whose fields end all the time would make entries of all its reads. Therefore, for a while after an entry that has met
// fields which have ended, reads go by the log's clock, and may see a field for so long after its end.

const (
	fieldsAtOnce = 1000 // fields that one entry removes, about
	fieldsRest   = 50   // milliseconds after an entry that meets such fields, in which reads cause no other
)

// judgeFields decides by which time the transaction sees fields of hashes, now being its own.
func (tx *Tx) judgeFields(now int64) {
	tx.fieldsNow, tx.fieldsSure = now, now
	if now == 0 || tx.mode != Reading && tx.mode != Detached {
		return
	}
	clock := tx.ks.clock.Load()
	tx.fieldsSure = clock
	if now < clock || now-tx.ks.fieldsMet.Load() < fieldsRest {
		tx.fieldsNow = clock
	}
}

// fieldOver reports whether a field with this deadline has expired, and notes that the caller depends on it.
func (tx *Tx) fieldOver(deadline int64) bool {
	if deadline == 0 || tx.fieldsNow <= deadline {
		return false
	}
	switch {
	case tx.fieldsSure <= deadline:
		tx.due = true
	case tx.index != 0 && tx.ks.fieldsMet.Load() != tx.now:
		tx.ks.fieldsMet.Store(tx.now)
	}
	return true
}

// TimedFields says whether there are hashes some of whose fields have deadlines.
func (ks *Keyspace) TimedFields() bool {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.timedFieldsLocked()
}

func (ks *Keyspace) timedFieldsLocked() bool {
	return slices.ContainsFunc(ks.mu.dbs[:], func(sp *front.Space) bool { return sp.TimedFields() > 0 })
}

// fieldsDue says whether a field of the entry has ended.
func (tx *Tx) fieldsDue(kind value.Kind, enc value.Encoding, v []byte) bool {
	if kind != value.Hash && kind != value.Set || enc == value.Natural {
		return false
	}
	first := value.FirstDeadline(kind, enc, v)
	return first != 0 && tx.fieldsNow > first
}

// findHash is find for a hash some of whose fields have ended: with the last one the key goes.
func (tx *Tx) findHash(db int, key []byte) (l front.Loc, it front.Item, live bool) {
	over := tx.hashOver(db, key)
	if over && tx.mode == Writing {
		tx.allFieldsExpired(db, key)
	}
	l, it, live = tx.findPlain(db, key)
	switch {
	case !live:
	case !over && !tx.cold && tx.last.is(tx.ks.front, l.Space, key):
		tx.last.livesAt = tx.fieldsNow
	case over && tx.mode == Writing:
		tx.remove(db, &l)
		tx.expiredFields(db, key, it.Kind, true)
	}
	return l, it, live && !over
}

// hashOver says whether all fields of a hash, or members of a set, have ended. How often it is called depends on what is in memory: so it does not
// count as effort.
func (tx *Tx) hashOver(db int, key []byte) bool {
	defer func(was bool, effort int) { tx.plain, tx.effort = was, effort }(tx.plain, tx.effort)
	tx.plain = true
	var h collection.Hash
	h.Open(&home{tx: tx, db: db, key: key, kind: value.Hash})
	return h.Over()
}

// findPlain is find that leaves hashes there whose fields have all ended.
func (tx *Tx) findPlain(db int, key []byte) (l front.Loc, it front.Item, live bool) {
	defer func(was bool) { tx.plain = was }(tx.plain)
	tx.plain = true
	return tx.find(db, key)
}

// Expire removes a key whose time has come, or fields of a hash. Some may be left where an entry removes many: see StillDue.
func (tx *Tx) Expire(db int, key []byte) {
	if tx.skipExpiredValue(db, key) {
		return
	}
	l, it, live := tx.find(db, key)
	tx.expireNote(db, &l)
	if !live || !tx.fieldsDue(it.Kind, it.Enc, it.Value) || tx.fieldsRemoved >= fieldsAtOnce {
		return
	}
	kind := it.Kind
	h := tx.ending(db, key, kind)
	if tx.mode != Writing {
		tx.fieldsRemoved = tx.ks.fieldsToWarm // should the trial end here
		tx.fieldsRemoved = h.Approach(tx.ks.fieldsToWarm)
		return
	}
	tx.removing = true
	removed := h.Expire(fieldsAtOnce-tx.fieldsRemoved, tx.fieldEnds(db, key, kind))
	tx.fieldsRemoved += removed
	if kind == value.Hash {
		tx.ks.hub.expiredFields.Add(int64(removed))
	}
	tx.removing = false
	tx.expiredFields(db, key, kind, false)
}

// ending is a hash or a set some of whose fields or members have deadlines.
type ending interface {
	Approach(most int) int
	Expire(most int, gone func(field []byte)) int
	Over() bool
	FirstDeadline() int64
}

func (tx *Tx) ending(db int, key []byte, kind value.Kind) ending {
	if kind == value.Set {
		return tx.Set(db, key)
	}
	return tx.Hash(db, key)
}

// fieldEnds returns the function that reports each removed field to the recorder and to listeners; nil: there are none.
func (tx *Tx) fieldEnds(db int, key []byte, kind value.Kind) func(field []byte) {
	r, subkeys := tx.telling.recorder, kind == value.Hash && tx.telling.classes&ClassSubkeys != 0
	if r == nil && !subkeys {
		return nil
	}
	return func(field []byte) {
		if subkeys {
			tx.fieldExpired(db, key, field)
		}
		switch {
		case r == nil:
		case kind == value.Set:
			r.MemberEnded(db, key, field)
		default:
			r.FieldEnded(db, key, field)
		}
	}
}

// expiredFields tells listeners that fields of a hash, or members of a set, were removed because their time had come, and whether the key went
// with the last one.
func (tx *Tx) expiredFields(db int, key []byte, kind value.Kind, gone bool) {
	tx.ks.exportTouched(db, key)
	a := tx.telling.audience
	if a == nil {
		return
	}
	for _, o := range a.observers {
		o.Reaped(db, key)
	}
	if kind == value.Set {
		tx.Tell(db, key, ExpiredMembers)
	} else {
		tx.Tell(db, key, ExpiredFields)
	}
	if gone {
		tx.Tell(db, key, Deleted)
	}
}

// StillDue returns those of some keys that are still due at now: of a hash with many fields that have ended, an entry removes a part.
func (ks *Keyspace) StillDue(keys []Key, now int64) (left []Key) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	for _, k := range keys {
		slot := Slot(k.Key)
		l := ks.front.Find(ks.mu.dbs[k.DB], slot, ks.hash(k.Key), k.Key)
		if !l.Known() || ks.Slots().State(slot) != Owned {
			continue
		}
		if it := ks.front.Item(&l); !it.Tombstone && it.Due() != 0 && now > it.Due() {
			left = append(left, k)
		}
	}
	return left
}
