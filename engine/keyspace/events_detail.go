package keyspace

import (
	"bytes"

	"github.com/larder-db/larder/engine/value"
)

// This file emits the Redis 8 events that need more information than a command's own lookups provide: that a key was
// overwritten, and which fields of a hash changed. Only a leader has listeners, so this code must not change the state
// or the effort of a transaction.

// maxSubkeysPerEvent is the maximum number of expired fields in one notification.
const maxSubkeysPerEvent = 1000

// AddSubkey records a field for the command's next event of ClassHash. The bytes must stay valid until then.
func (tx *Tx) AddSubkey(field []byte) {
	if tx.notify.classes&ClassSubkeys != 0 {
		tx.notify.subkeys = append(tx.notify.subkeys, field)
	}
}

// notifySubkeys passes the fields affected by e to the Listeners that subscribed to its class.
func (tx *Tx) notifySubkeys(db int, key []byte, e Event, subkeys [][]byte) {
	if len(subkeys) == 0 || tx.notify.classes&e.Class == 0 {
		return
	}
	if tx.notify.holdsEvents {
		tx.holdEvent(db, key, e, subkeys)
		return
	}
	for _, m := range tx.notify.subscribers.listeners {
		if m.classes&e.Class != 0 && m.classes&ClassSubkeys != 0 {
			tx.ks.front.NoteAllChanged() // see admit.go
			m.listener.SubkeysChanged(db, key, e, subkeys)
		}
	}
}

// recordExpiredField buffers an expired hash field for the next subkey notification. It flushes the buffer first if
// that is full.
func (tx *Tx) recordExpiredField(db int, key, field []byte) {
	t := &tx.notify
	if len(t.expiredFields) == maxSubkeysPerEvent {
		tx.flushExpiredFields(db, key)
	}
	t.expiredFields = append(t.expiredFields, bytes.Clone(field))
}

// flushExpiredFields passes the buffered expired fields to the Listeners, and empties the buffer. It does not
// emit the ExpiredFields event itself.
func (tx *Tx) flushExpiredFields(db int, key []byte) {
	tx.notifySubkeys(db, key, ExpiredFields, tx.notify.expiredFields)
	tx.notify.expiredFields = nil
}

// recordAllFieldsExpired counts and buffers the fields of a hash that is about to be removed because all of them have
// expired.
func (tx *Tx) recordAllFieldsExpired(db int, key []byte) {
	var side Tx
	side.Begin(tx.ks, Riding, db, 0, 0) // at time 0 no field has expired
	if e, ok := side.PeekHead(db, key); ok && e.Kind == value.Hash {
		h := side.Hash(db, key)
		tx.ks.hub.expiredFields.Add(int64(h.Len()))
		if tx.notify.classes&ClassSubkeys != 0 {
			for field := range h.All() {
				tx.recordExpiredField(db, key, field)
			}
		}
	}
	if side.err != nil {
		tx.fail(side.err)
	}
}

// ExpiredFieldCount returns the number of expired hash fields that this replica has removed. If reset is set, it also
// zeroes the counter.
func (ks *Keyspace) ExpiredFieldCount(reset bool) int64 {
	if reset {
		return ks.hub.expiredFields.Swap(0)
	}
	return ks.hub.expiredFields.Load()
}

// The events of a key whose whole value is replaced.
var (
	Overwritten = Event{ClassOverwritten, "overwritten"}
	TypeChanged = Event{ClassTypeChanged, "type_changed"}
)

// replacingEvents holds the event names of commands that replace a whole value. The map's value is true if Overwritten
// follows the event, and false if it precedes it.
var replacingEvents = map[string]bool{
	"set": false, "sortstore": false, "sinterstore": false, "sunionstore": false, "sdiffstore": false, "zinterstore": false, "zunionstore": false,
	"zdiffstore": false, "zrangestore": false, "geosearchstore": false, "georadiusstore": false,
	"rename_to": true, "copy_to": true, "restore": true,
}

// dbKey identifies a key of a database, for use as a map key.
type dbKey struct {
	db  int
	key string
}

// WantsOverwrites reports whether a listener subscribed to Overwritten or TypeChanged, so that commands must call
// MayOverwrite.
func (tx *Tx) WantsOverwrites() bool {
	return tx.notify.classes&(ClassOverwritten|ClassTypeChanged) != 0
}

// MayOverwrite records the type of a key before a command that may replace it runs.
func (tx *Tx) MayOverwrite(db int, key []byte) {
	if kind, ok := tx.currentKind(db, key); ok {
		if tx.notify.oldKinds == nil {
			tx.notify.oldKinds = map[dbKey]value.Kind{}
		}
		tx.notify.oldKinds[dbKey{db, string(key)}] = kind
	}
}

// currentKind returns the type of a key, and whether the key exists and has not expired. It never deletes the key.
func (tx *Tx) currentKind(db int, key []byte) (value.Kind, bool) {
	var side Tx
	side.Begin(tx.ks, Riding, db, tx.now, 0)
	side.expiryClock, side.fieldsNow, side.fieldsLogClock = tx.expiryClock, tx.fieldsNow, tx.fieldsLogClock
	e, ok := side.Peek(db, key)
	if side.err != nil {
		tx.fail(side.err)
	}
	return e.Kind, ok
}

// emitWithOverwrite emits e. If e replaced an existing value, it also emits Overwritten and, if applicable,
// TypeChanged.
func (tx *Tx) emitWithOverwrite(db int, key []byte, e Event) {
	follows, replaces := replacingEvents[e.Name]
	if !replaces {
		tx.emit(db, key, e)
		return
	}
	if follows {
		tx.emit(db, key, e)
	}
	old, existed := tx.notify.oldKinds[dbKey{db, string(key)}]
	if kind, exists := tx.currentKind(db, key); existed && exists {
		tx.emit(db, key, Overwritten)
		if kind != old {
			tx.emit(db, key, TypeChanged)
		}
	}
	tx.MayOverwrite(db, key) // MSET may name the key again
	if !follows {
		tx.emit(db, key, e)
	}
}
