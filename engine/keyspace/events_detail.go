package keyspace

import (
	"bytes"

	"github.com/larder-db/larder/engine/value"
)

// The events of Redis 8 that need more than a command's own lookups: that a key was overwritten, and which fields of a hash have changed.
// Only a leader has listeners, so this file must not change the state or the effort of a transaction.

// SubkeyListener is a Listener that is also notified of the fields of hashes, if it has asked for ClassSubkeys.
type SubkeyListener interface {
	// SubkeysChanged follows the event e of a hash. The bytes are valid until it returns.
	SubkeysChanged(db int, key []byte, e Event, subkeys [][]byte)
}

// maxSubkeysAtOnce is how many expired fields one notification names at most.
const maxSubkeysAtOnce = 1000

// AddSubkey records a field for the command's next event of ClassHash. The bytes must stay valid until then.
func (tx *Tx) AddSubkey(field []byte) {
	if tx.telling.classes&ClassSubkeys != 0 {
		tx.telling.subkeys = append(tx.telling.subkeys, field)
	}
}

func (tx *Tx) tellSubkeys(db int, key []byte, e Event, subkeys [][]byte) {
	if len(subkeys) == 0 || tx.telling.classes&e.Class == 0 {
		return
	}
	for _, m := range tx.telling.audience.listeners {
		if l, ok := m.listener.(SubkeyListener); ok && m.classes&e.Class != 0 && m.classes&ClassSubkeys != 0 {
			l.SubkeysChanged(db, key, e, subkeys)
		}
	}
}

// fieldExpired records a field of a hash that is removed because its TTL has ended.
func (tx *Tx) fieldExpired(db int, key, field []byte) {
	t := &tx.telling
	if len(t.expiredFields) == maxSubkeysAtOnce {
		tx.flushExpiredFields(db, key)
	}
	t.expiredFields = append(t.expiredFields, bytes.Clone(field))
}

func (tx *Tx) flushExpiredFields(db int, key []byte) {
	tx.tellSubkeys(db, key, ExpiredFields, tx.telling.expiredFields)
	tx.telling.expiredFields = nil
}

// allFieldsExpired records the fields of a hash that is about to be removed because all their TTLs have ended.
func (tx *Tx) allFieldsExpired(db int, key []byte) {
	var side Tx
	side.Begin(tx.ks, Riding, db, 0, 0) // with the clock at 0 no field has ended
	if e, ok := side.PeekHead(db, key); ok && e.Kind == value.Hash {
		h := side.Hash(db, key)
		tx.ks.hub.expiredFields.Add(int64(h.Len()))
		if tx.telling.classes&ClassSubkeys != 0 {
			for field := range h.All() {
				tx.fieldExpired(db, key, field)
			}
		}
	}
	if side.err != nil {
		tx.fail(side.err)
	}
}

// ExpiredFieldCount returns how many fields of hashes this replica has removed because of their TTL. With reset it counts from 0 again.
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

// replacingEvents are the events of commands that replace a whole value, with whether Overwritten follows them rather than precedes them.
var replacingEvents = map[string]bool{
	"set": false, "sortstore": false, "sinterstore": false, "sunionstore": false, "sdiffstore": false, "zinterstore": false, "zunionstore": false,
	"zdiffstore": false, "zrangestore": false, "geosearchstore": false, "georadiusstore": false,
	"rename_to": true, "copy_to": true, "restore": true,
}

// storedKey identifies a key in a map.
type storedKey struct {
	db  int
	key string
}

// WantsOverwrites reports whether a listener needs MayOverwrite to be called.
func (tx *Tx) WantsOverwrites() bool {
	return tx.telling.classes&(ClassOverwritten|ClassTypeChanged) != 0
}

// MayOverwrite records the type of a key before the command runs.
func (tx *Tx) MayOverwrite(db int, key []byte) {
	if kind, ok := tx.kindNow(db, key); ok {
		if tx.telling.oldKinds == nil {
			tx.telling.oldKinds = map[storedKey]value.Kind{}
		}
		tx.telling.oldKinds[storedKey{db, string(key)}] = kind
	}
}

// kindNow returns the type of a key that has not expired. It removes nothing.
func (tx *Tx) kindNow(db int, key []byte) (value.Kind, bool) {
	var side Tx
	side.Begin(tx.ks, Riding, db, tx.now, 0)
	side.by, side.fieldsNow, side.fieldsSure = tx.by, tx.fieldsNow, tx.fieldsSure
	e, ok := side.Peek(db, key)
	if side.err != nil {
		tx.fail(side.err)
	}
	return e.Kind, ok
}

// tellReplacing is Tell while a listener wants overwrites.
func (tx *Tx) tellReplacing(db int, key []byte, e Event) {
	follows, replaces := replacingEvents[e.Name]
	if !replaces {
		tx.tell(db, key, e)
		return
	}
	if follows {
		tx.tell(db, key, e)
	}
	old, existed := tx.telling.oldKinds[storedKey{db, string(key)}]
	if kind, exists := tx.kindNow(db, key); existed && exists {
		tx.tell(db, key, Overwritten)
		if kind != old {
			tx.tell(db, key, TypeChanged)
		}
	}
	tx.MayOverwrite(db, key) // MSET may name the key again
	if !follows {
		tx.tell(db, key, e)
	}
}
