package keyspace

import (
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// This file implements the expiry of hash fields. Set members expire in the same way.
//
// No command sees an expired field: a hash omits such fields according to the transaction's clock. A hash whose fields
// have all expired counts as absent, except in walks over all keys. Expired fields are only removed in the background,
// by LARDER.EXPIRE, and each log entry removes a bounded number.
//
// A field has expired irrevocably once the log's clock has passed its deadline. A read may be ahead of that clock, in
// which case another leader or an in-flight entry could still find the field. A read that depends on such a field is
// therefore Due, and is retried after a log entry that names the key. For a hash whose fields expire continuously,
// every read would then cause an entry. To avoid that, reads use the log's clock for fieldExpiryLag after an entry has
// met an expired field, and may see a field for that long after its deadline.

const (
	maxFieldsPerEntry = 1000 // approximate number of expired fields that one log entry removes
	fieldExpiryLag    = 50   // milliseconds for which reads use the log's clock; see above
)

// setFieldClock chooses the time against which the transaction checks field deadlines. now is the transaction's own
// time.
func (tx *Tx) setFieldClock(now int64) {
	tx.fieldsNow, tx.fieldsLogClock = now, now
	if now == 0 || tx.mode != Reading && tx.mode != Detached {
		return
	}
	clock := tx.ks.clock.Load()
	tx.fieldsLogClock = clock
	if now < clock || now-tx.ks.expiredFieldSeenAt.Load() < fieldExpiryLag {
		tx.fieldsNow = clock
	}
}

// checkFieldExpired reports whether a field with this deadline has expired. If it has, but not yet by the log's clock,
// the transaction becomes Due. Inside Apply, an expired field starts the fieldExpiryLag for reads.
func (tx *Tx) checkFieldExpired(deadline int64) bool {
	if deadline == 0 || tx.fieldsNow <= deadline {
		return false
	}
	switch {
	case tx.fieldsLogClock <= deadline:
		tx.due = true
	case tx.index != 0 && tx.ks.expiredFieldSeenAt.Load() != tx.now:
		tx.ks.expiredFieldSeenAt.Store(tx.now)
	}
	return true
}

// TimedFields reports whether any hash field or set member has a TTL.
func (ks *Keyspace) TimedFields() bool {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.timedFieldsLocked()
}

func (ks *Keyspace) timedFieldsLocked() bool {
	return slices.ContainsFunc(ks.mu.dbs[:], func(sp *front.Space) bool { return sp.TimedFields() > 0 })
}

// hasExpiredFields reports whether a value is a hash or set with at least one expired field or member.
func (tx *Tx) hasExpiredFields(kind value.Kind, enc value.Encoding, v []byte) bool {
	if kind != value.Hash && kind != value.Set || enc == value.Natural {
		return false
	}
	first := value.FirstDeadline(kind, enc, v)
	return first != 0 && tx.fieldsNow > first
}

// findWithExpiredFields completes find for a hash or set that has expired fields. If all of them have expired, the key
// counts as absent, and a Writing transaction deletes it.
func (tx *Tx) findWithExpiredFields(db int, key []byte) (l front.Loc, it front.Item, live bool) {
	allExpired := tx.allFieldsHaveExpired(db, key)
	if allExpired && tx.deletesExpired(db) {
		tx.recordAllFieldsExpired(db, key)
		tx.begin(db, key, takes)
	}
	l, it, live = tx.findIgnoringFields(db, key)
	switch {
	case !live:
	case !allExpired && !tx.cold && tx.lastFound.matches(tx.ks.front, l.Space, key):
		tx.lastFound.liveAt = tx.fieldsNow
	case allExpired && tx.deletesExpired(db):
		tx.remove(db, &l)
		tx.notifyExpiredFields(db, key, it.Kind, true)
		tx.afterExpiry(db, key)
	}
	return l, it, live && !allExpired
}

// allFieldsHaveExpired reports whether all fields of a hash, or all members of a set, have expired. It charges no
// effort, because the number of calls depends on which data is resident.
func (tx *Tx) allFieldsHaveExpired(db int, key []byte) bool {
	defer func(was bool, effort int) { tx.ignoreFieldTTLs, tx.effort = was, effort }(tx.ignoreFieldTTLs, tx.effort)
	tx.ignoreFieldTTLs = true
	var h collection.Hash
	h.Open(&collectionHome{tx: tx, db: db, key: key, kind: value.Hash})
	return h.Over()
}

// findIgnoringFields is like find, but a hash or set whose fields have all expired still counts as existing.
func (tx *Tx) findIgnoringFields(db int, key []byte) (l front.Loc, it front.Item, live bool) {
	defer func(was bool) { tx.ignoreFieldTTLs = was }(tx.ignoreFieldTTLs)
	tx.ignoreFieldTTLs = true
	return tx.find(db, key)
}

// Expire removes a key and its note if they have expired, or else the expired fields of a hash or set. Each log entry
// removes a limited number of fields, so some may remain; see StillDue.
func (tx *Tx) Expire(db int, key []byte) {
	if tx.skipExpiredValue(db, key) {
		return
	}
	l, it, live := tx.find(db, key)
	tx.expireNote(db, &l)
	if !live || !tx.hasExpiredFields(it.Kind, it.Enc, it.Value) || tx.fieldsRemoved >= maxFieldsPerEntry {
		return
	}
	kind := it.Kind
	h := tx.openExpiring(db, key, kind)
	if tx.mode != Writing {
		tx.fieldsRemoved = tx.ks.fieldsToWarm // in case the trial ends inside Approach
		tx.fieldsRemoved = h.Approach(tx.ks.fieldsToWarm)
		return
	}
	tx.expiringFields = true
	removed := tx.expireFields(db, key, h, maxFieldsPerEntry-tx.fieldsRemoved, tx.fieldExpiryCallback(db, key, kind))
	tx.fieldsRemoved += removed
	if kind == value.Hash {
		tx.ks.hub.expiredFields.Add(int64(removed))
	}
	tx.expiringFields = false
	tx.notifyExpiredFields(db, key, kind, false)
}

// expiringCollection is a hash or set whose fields or members can have TTLs.
type expiringCollection interface {
	Approach(limit int) int
	Expire(limit int, removed func(field []byte)) int
	ExpireWithValues(limit int, removed func(field, val []byte)) int
	Over() bool
	FirstDeadline() int64
}

// openExpiring opens the set at key if kind is value.Set, and otherwise the hash.
func (tx *Tx) openExpiring(db int, key []byte, kind value.Kind) expiringCollection {
	if kind == value.Set {
		return tx.Set(db, key)
	}
	return tx.Hash(db, key)
}

// fieldExpiryCallback returns a function that reports each removed field to the recorder and to subkey listeners, or
// nil if there are neither.
func (tx *Tx) fieldExpiryCallback(db int, key []byte, kind value.Kind) func(field []byte) {
	r, subkeys := tx.notify.recorder, kind == value.Hash && tx.notify.classes&ClassSubkeys != 0
	if r == nil && !subkeys {
		return nil
	}
	return func(field []byte) {
		if subkeys {
			tx.recordExpiredField(db, key, field)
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

// notifyExpiredFields notifies exports, observers and listeners that expired fields of a hash or set were removed.
// keyDeleted indicates that the key was removed with its last field.
func (tx *Tx) notifyExpiredFields(db int, key []byte, kind value.Kind, keyDeleted bool) {
	tx.keyChanged(db, key)
	a := tx.notify.subscribers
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
	if keyDeleted {
		tx.Tell(db, key, Deleted)
	}
}

// StillDue returns those of the keys that are resident and still need expiry at now. One log entry removes only some of
// the expired fields of a large hash.
func (ks *Keyspace) StillDue(keys []Key, now int64) (left []Key) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	for _, k := range keys {
		slot := Slot(k.Key)
		l := ks.front.Find(ks.mu.dbs[k.DB], slot, ks.hash(k.Key), k.Key)
		if !l.Known() || ks.SlotsOf(k.DB).State(slot) != Owned {
			continue
		}
		if it := ks.front.Item(&l); !it.Tombstone && it.Due() != 0 && now > it.Due() {
			left = append(left, k)
		}
	}
	return left
}
