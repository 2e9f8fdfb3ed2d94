package front

import (
	"encoding/binary"
	"errors"
)

// A head records a new expiry time of a cold key, without its value. The key stays cold: Loc.Known is false, so lookups and fills
// proceed as if there were no entry, and Fill merges the head with the stored value. Walks emit a head as an Item with a ColdSize.
//
// A head is always dirty, and is dropped after its checkpoint. Like a tombstone, it adds nothing to the counts of keys and bytes. Its
// block is therefore that of a tombstone, with the Delta OnlyTTL, the length of the value in 4 bytes, and a hint of where the store has the value.

var errValueMissing = errors.New("front: the store lacks a key whose TTL has changed")

func isHead(m uint32) bool { return blockType(m) == blockTombstone && deltaOf(m) == OnlyTTL }

// hint returns the hint of the entry at r, or nil if that is no head.
func (a *arena) hint(r Ref) []byte {
	m := a.meta(r)
	if !isHead(m) {
		return nil
	}
	at, k, v := a.layout(r, m)
	return a.at(r, at+k, v)[4:]
}

// HasHead reports whether the key is cold, and has another expiry time than its record in the store. Front.Item returns the head.
func (l *Loc) HasHead() bool { return l.head }

// SetColdExpire changes the expiry time of the cold key at l. current describes the key before the change, with a ColdSize. It must have
// no deadlines of fields. Its Value becomes the head's Record.Hint, unless the key has a head already.
func (f *Front) SetColdExpire(l *Loc, current Item, at int64, clock uint32) error {
	hint := current.Value
	if l.head {
		hint = f.arena.hint(l.ref)
	} else {
		f.noteSuperseded(l, current.Expire)
	}
	contents := append(binary.LittleEndian.AppendUint32(make([]byte, 0, 16), current.ColdSize), hint...)
	block := Item{Kind: current.Kind, Enc: current.Enc, Tombstone: true, Expire: at, Value: contents}
	if err := f.put(l, block, OnlyTTL, clock); err != nil {
		return err
	}
	l.countLive(true, current.Expire != 0, -1)
	l.countLive(true, at != 0, 1)
	n := int(current.ColdSize)
	f.grow(l.Space, DataBytes(len(l.Key), n, at)-DataBytes(len(l.Key), n, current.Expire))
	return nil
}

// fillHead replaces the head at l by an entry with the stored value. That is the same version of the key, so it stays in the head's
// checkpoint. Otherwise reads could leave dirty entries that no log entry follows, and that no checkpoint would ever clean.
//
// A value of another length is the placeholder of a write. It belongs to the next checkpoint, and a running one keeps the head.
func (f *Front) fillHead(l *Loc, stored Item) error {
	if stored.Tombstone {
		return errValueMissing
	}
	old, size, head := f.arena.meta(l.ref), f.arena.blockLen(l.ref), f.arena.item(l.ref)
	stored.Expire = head.Expire
	n, _ := blockBytes(len(l.Key), len(stored.Value), stored.Expire)
	r, err := f.arena.alloc(n)
	if err != nil {
		return err
	}
	f.countTombstone(true, size, -1)
	if len(stored.Value) == int(head.ColdSize) {
		tag := tagOf(old)
		f.arena.write(r, l.Key, stored, len(stored.Value), tag, OnlyTTL, f.Recency(l))
		f.count(size, tag, -1)
		f.count(n, tag, 1)
		f.releaseOrSave(l, withTag(old, f.cur), true) // only views need the head
		f.setCell(l, r)
	} else {
		f.arena.write(r, l.Key, stored, len(stored.Value), f.cur, OnlyTTL, f.Recency(l))
		f.supersede(l, old, 0)
		f.swap(l, old, size, r, n)
	}
	f.noteDeadline(l.seg, stored.Expire)
	l.head = false
	return nil
}
