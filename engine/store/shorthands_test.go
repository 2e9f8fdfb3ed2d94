package store

import "bytes"

// This file has the accessors and shorthands that only tests use.

// DropSlot is like DropNamespace, for one slot of a namespace.
func (c *Checkpoint) DropSlot(ns uint32, slot uint16) {
	c.dropInSlots(ns, slot, slot, InSlot(ns, slot))
}

// KeyAt calls fn for each record at a position. There are several if hashes collide. The rules for fn are those of LoadSlot.
func (s *Store) KeyAt(p Position, fn func(key, value []byte) error) error {
	from := appendPosition(nil, p)
	return s.walk(nil, Range{from: from, to: upperBound(from)}, func(stored, value []byte) error {
		return fn(keyOf(stored), value)
	})
}

// Garbage returns the bytes that compactions and garbage collection can free, once no view needs them.
func (u Usage) Garbage() int64 { return u.TableGarbage + u.ValueGarbage }

// Compare orders lookups as the store orders records; it returns -1, 0 or +1.
func (l Lookup) Compare(other Lookup) int {
	if c := l.Position.Compare(other.Position); c != 0 {
		return c
	}
	return bytes.Compare(l.Key, other.Key)
}
