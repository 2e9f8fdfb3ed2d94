package keyspace

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// With redelivery, popped elements stay in the state until their delivery is confirmed. They are stored as notes
// (notes.go) in the slot of their key, so sizes, checkpoints, migrations and flushes include them. Such a note is named
//
//	unconfirmedPrefix  {hash tag of the slot}  receipt  key
//
// and its value is the byte unconfirmedKind, followed by data that package command defines.
//
// An index in memory (pop_index.go) lists these notes, because the leader polls them, and a database may have millions of others. Apply
// maintains the index but never reads it. It may list notes that no longer exist. A checkpoint records the slots that it
// mentions, from which it is rebuilt.

const (
	unconfirmedPrefix = "\x00larder:popped"
	unconfirmedKind   = byte(ImportedSoFar) + 1
)

// Ticket identifies one pop of a client. The client's node issues it.
type Ticket struct {
	Node   uint64 // a hash of that node's ID
	Number uint64 // never 0
	// AtMostOnce is set by the leader if the elements may return only if their reply has certainly not been sent.
	// Append omits it.
	AtMostOnce bool
}

// TicketSize is the length of an encoded Ticket.
const TicketSize = 16

// Append appends the encoded ticket to b.
func (t Ticket) Append(b []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, t.Node), t.Number)
}

// ParseTicket decodes the output of Append.
func ParseTicket(b []byte) (t Ticket, ok bool) {
	if len(b) != TicketSize {
		return t, false
	}
	return Ticket{Node: binary.BigEndian.Uint64(b), Number: binary.BigEndian.Uint64(b[8:])}, true
}

// Receipt identifies one note of a key. It consists of the time of the pop, its ticket, and the number of the note among
// those of the pop. Receipts therefore sort in the order in which their elements were popped.
type Receipt [8 + TicketSize + 4]byte

// atMostOncePart is added to the numbers of the notes if their ticket has AtMostOnce.
const atMostOncePart = 1 << 31

// NewReceipt returns the receipt for a part of a pop that runs now.
func (tx *Tx) NewReceipt(t Ticket, part uint32) (r Receipt) {
	if t.AtMostOnce {
		part += atMostOncePart
	}
	b := binary.BigEndian.AppendUint64(r[:0], uint64(tx.now))
	binary.BigEndian.AppendUint32(t.Append(b), part)
	return r
}

// Ticket returns the ticket of the pop.
func (r Receipt) Ticket() Ticket {
	t, _ := ParseTicket(r[8 : 8+TicketSize])
	t.AtMostOnce = binary.BigEndian.Uint32(r[8+TicketSize:]) >= atMostOncePart
	return t
}

// Next returns the receipt of the pop's next note.
func (r Receipt) Next() Receipt {
	part := r[8+TicketSize:]
	binary.BigEndian.PutUint32(part, binary.BigEndian.Uint32(part)+1)
	return r
}

// Unconfirmed describes a note with popped elements.
type Unconfirmed struct {
	DB      int
	Key     string
	Receipt Receipt
}

func (u *Unconfirmed) indexed() PopNote {
	return PopNote{DB: u.DB, Key: u.Key, Receipt: u.Receipt}
}

func unconfirmedOf(n PopNote) Unconfirmed {
	return Unconfirmed{DB: n.DB, Key: n.Key, Receipt: n.Receipt}
}

// indexNote adds a note of db to the index if it holds popped elements.
func (ks *Keyspace) indexNote(db int, name []byte) {
	tagged, found := bytes.CutPrefix(name, []byte(unconfirmedPrefix))
	if !found {
		return
	}
	_, rest, _ := bytes.Cut(tagged, []byte("}"))
	if n := len(Receipt{}); len(rest) >= n {
		ks.unconfirmed.Add(PopNote{DB: db, Key: string(rest[n:]), Receipt: Receipt(rest)}, Slot(rest[n:]))
	}
}

func (u *Unconfirmed) slot() uint16 { return Slot([]byte(u.Key)) }

// appendName appends the name under which the note is stored.
func (u *Unconfirmed) appendName(b []byte) []byte {
	tag := ProgressName(u.slot())[len(progressPrefix):]
	b = append(append(b, unconfirmedPrefix...), tag...)
	return append(append(b, u.Receipt[:]...), u.Key...)
}

// unconfirmedLoc is keyLoc for a note with popped elements. The result is valid until the next call.
func (tx *Tx) unconfirmedLoc(u *Unconfirmed) front.Loc {
	name := u.appendName(tx.noteNameBuf[:0])
	if len(name) < maxReusedNote {
		tx.noteNameBuf = name
	}
	return tx.keyLoc(name)
}

// isUnconfirmedNote reports whether a note's name is that of popped elements, and so not that of a key.
func isUnconfirmedNote(name []byte) bool { return bytes.HasPrefix(name, []byte(unconfirmedPrefix)) }

// maxReusedNote is the size from which the data of a note is not encoded in the transaction's buffer, which would keep its size.
const maxReusedNote = 4 << 10

// PutUnconfirmed stores a note with popped elements.
func (tx *Tx) PutUnconfirmed(u Unconfirmed, data []byte) {
	tx.beforeWrite()
	l := tx.unconfirmedLoc(&u)
	at := tx.ks.front.Find(tx.ks.mu.dbs[notesDB(u.DB)], l.Slot, l.Hash, l.Key)
	var buffer []byte
	if len(data) < maxReusedNote {
		tx.noteBuf = slices.Grow(tx.noteBuf[:0], 1+len(data))
		buffer = tx.noteBuf
	}
	note := front.Item{Kind: value.String, Value: append(append(buffer, unconfirmedKind), data...)}
	tx.putRaw(at, note, tx.freshUse())
	tx.ks.trackKeyChange(notesDB(u.DB), l.Key)
	tx.ks.unconfirmed.Add(u.indexed(), l.Slot)
}

// UnconfirmedData returns a copy of the data of a note, and reports whether that exists.
func (tx *Tx) UnconfirmedData(u Unconfirmed) (data []byte, found bool) {
	_, it, found := tx.findNote(u.DB, new(tx.unconfirmedLoc(&u)))
	if !found || len(it.Value) == 0 || it.Value[0] != unconfirmedKind {
		return nil, false
	}
	return bytes.Clone(it.Value[1:]), true
}

// DeleteUnconfirmed removes a note with popped elements. It returns the size of its value, which exceeds that of its data, or 0 if it
// did not exist.
func (tx *Tx) DeleteUnconfirmed(u Unconfirmed) (size int) {
	at, it, exists := tx.findNote(u.DB, new(tx.unconfirmedLoc(&u)))
	tx.beforeWrite()
	if exists {
		size = max(len(it.Value), 1)
		tx.removeNote(u.DB, &at)
	}
	tx.ks.unconfirmed.Remove(u.indexed())
	return size
}

// UnconfirmedCount returns the number of notes with popped elements. It needs no lock.
func (ks *Keyspace) UnconfirmedCount() int64 { return ks.unconfirmed.Len() }

// UnconfirmedIndex returns the index of the notes with popped elements. The caller may only inspect and park them. It may see
// a part of a log entry; see PreviousUnconfirmed.
func (ks *Keyspace) UnconfirmedIndex() *PopIndex { return &ks.unconfirmed }

// PreviousUnconfirmed is PopIndex.Previous for the owned slots of the databases that no import has claimed. It waits for the end of
// the current log entry or reload, which add notes one by one: returning only some notes of a pop would reorder its elements.
func (ks *Keyspace) PreviousUnconfirmed(at *PopCursor, limit int) []PopNote {
	ks.RLock()
	defer ks.RUnlock()
	claimed := ks.Claimed()
	return ks.unconfirmed.Previous(at, limit, func(db int, slot uint16) bool {
		return ks.SlotsOf(db).State(slot) == Owned && !claimed.Has(db)
	})
}

// FetchUnconfirmed is Fetch for notes with popped elements.
func (ks *Keyspace) FetchUnconfirmed(notes []PopNote) error {
	if ks.front.AllComplete() {
		return nil
	}
	list := make([]miss, len(notes))
	for i, n := range notes {
		u := unconfirmedOf(n)
		list[i].key = u.appendName(nil)
	}
	ks.RLock()
	for i, n := range notes {
		list[i].space = ks.mu.dbs[notesDB(n.DB)]
	}
	ks.RUnlock()
	return ks.fetchMisses(list)
}

// ListUnconfirmed returns the notes with popped elements in owned slots, sorted by database, key and receipt.
func (ks *Keyspace) ListUnconfirmed() (list []Unconfirmed) {
	o := ks.Ownership()
	for _, n := range ks.unconfirmed.All(func(db int, slot uint16) bool { return o.Of(db).State(slot) == Owned }) {
		list = append(list, unconfirmedOf(n))
	}
	slices.SortFunc(list, func(a, b Unconfirmed) int {
		return cmp.Or(cmp.Compare(a.DB, b.DB), cmp.Compare(a.Key, b.Key), bytes.Compare(a.Receipt[:], b.Receipt[:]))
	})
	return list
}

// unconfirmedSlots returns the slots that the index mentions, each as database × SlotCount + slot, in ascending order.
func (ks *Keyspace) unconfirmedSlots() []uint64 {
	slots := map[uint64]struct{}{}
	ks.unconfirmed.EachSlot(func(db int, slot uint16) { slots[uint64(db)*SlotCount+uint64(slot)] = struct{}{} })
	return slices.Sorted(maps.Keys(slots))
}

// usesRedelivery reports whether the state needs the section of appendRedelivery.
func (t *checkpointState) usesRedelivery() bool {
	return len(t.unconfirmedSlots) > 0 || t.settings.hasOptions()
}

// appendRedelivery encodes the options of databases, and the number and the list of the slots with popped elements.
func (t *checkpointState) appendRedelivery(b []byte) []byte {
	b = t.settings.appendOptions(b)
	b = appendNumbers(b, uint64(len(t.unconfirmedSlots)))
	return appendNumbers(b, t.unconfirmedSlots...)
}

// decodeUnconfirmed decodes the slots of appendRedelivery, and rebuilds the index from the store.
func (ks *Keyspace) decodeUnconfirmed(r *stateReader) error {
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		at := r.uvarint()
		db, slot := int(at/SlotCount), uint16(at%SlotCount)
		r.ok = r.ok && at < Databases*SlotCount
		if !r.ok || ks.store == nil { // without a store, the state is only being checked
			continue
		}
		notes := store.InSlot(ks.mu.dbs[notesDB(db)].Number, slot)
		err := ks.store.ScanHeads(notes, func(_ store.Position, name []byte, _ store.Head) bool {
			ks.indexNote(db, name)
			return true
		})
		if err != nil {
			return err
		}
	}
	if !r.ok {
		return fmt.Errorf("%w: bad slots of popped elements", ErrState)
	}
	return nil
}
