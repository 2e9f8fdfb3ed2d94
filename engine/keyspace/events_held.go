package keyspace

import (
	"encoding/binary"

	"github.com/larder-db/larder/engine/internal/scratch"
)

// Listeners get the events of a script at its end, and none if it is undone (undo.go). Only a leader has listeners, so this code
// must not change the state or the effort of a transaction.

// heldEvents are the events of a script so far. They outlive its commands, so they have files of their own.
type heldEvents struct {
	owner scratch.Owner
	// A record's key is the database × 2¹⁶ + the class. Its bytes are the event's name, the key and any subkeys, each after its
	// length (uvarint).
	list   *scratch.List
	record []byte // reused
}

// HoldEvents keeps the events of a script that could be undone from the listeners, until ReleaseEvents or DropEvents.
func (tx *Tx) HoldEvents() { tx.notify.holdsEvents = tx.UndoesScripts() }

// holdEvent records a call of emit, or with subkeys one of notifySubkeys.
func (tx *Tx) holdEvent(db int, key []byte, e Event, subkeys [][]byte) {
	if tx.notify.classes&e.Class == 0 {
		return
	}
	h := tx.notify.heldEvents
	if h == nil {
		h = &heldEvents{owner: scratch.Owner{Fail: tx.fail}}
		h.list = tx.ks.scratchSpace(&h.owner).List()
		tx.notify.heldEvents = h
	}
	h.record = appendBytes(appendText(h.record[:0], e.Name), key)
	for _, subkey := range subkeys {
		h.record = appendBytes(h.record, subkey)
	}
	h.list.Add(uint64(db)<<16|uint64(e.Class), h.record)
}

// ReleaseEvents ends HoldEvents, and passes the events to the listeners.
func (tx *Tx) ReleaseEvents() {
	defer tx.DropEvents()
	tx.notify.holdsEvents = false
	if tx.notify.heldEvents == nil {
		return
	}
	var fields [][]byte
	for header, record := range tx.notify.heldEvents.list.All() {
		for fields = fields[:0]; len(record) > 0; {
			size, n := binary.Uvarint(record)
			fields = append(fields, record[n:][:size])
			record = record[n:][size:]
		}
		db, e := int(header>>16), Event{Class(header), string(fields[0])}
		if key, subkeys := fields[1], fields[2:]; len(subkeys) == 0 {
			tx.emit(db, key, e)
		} else {
			tx.notifySubkeys(db, key, e, subkeys)
		}
	}
}

// DropEvents ends HoldEvents, and discards the events.
func (tx *Tx) DropEvents() {
	if h := tx.notify.heldEvents; h != nil {
		h.owner.Close()
	}
	tx.notify.holdsEvents, tx.notify.heldEvents = false, nil
}
