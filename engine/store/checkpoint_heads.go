package store

import "bytes"

// A checkpoint can replace the head of a value without reading or writing the rest. It stores the key's pointer again, with the new
// head, and every read applies the pointer's head to the record. Earlier releases would return the record's head instead, so the meta
// record then has a version that they refuse.

// StoredValue is the committed value of a key, in the form in which the tables have it.
type StoredValue struct {
	raw []byte // nil if the key was not found
}

// Found reports whether the key has a value.
func (v StoredValue) Found() bool { return v.raw != nil }

// FindValues looks up keys for SetHead, and reads no value file. An error does not end the checkpoint; the results that were found
// are still valid. Garbage collection, which would move the values, cannot commit from the first call until the checkpoint ends.
func (c *Checkpoint) FindValues(lookups []Lookup) ([]StoredValue, error) {
	values := make([]StoredValue, len(lookups))
	if c.closed {
		return values, errCheckpointClosed
	}
	if err := c.lock(); err != nil {
		return values, c.recordError(err)
	}
	return values, c.store.runBatch(nil, batchRequest{lookups: lookups, onRaw: func(i int, raw []byte) error {
		values[i].raw = bytes.Clone(raw)
		return nil
	}})
}

// SetHead is Set for the value that FindValues has found for the key, with another head (see LongHead).
func (c *Checkpoint) SetHead(p Position, key []byte, v StoredValue, head []byte, expire int64) error {
	if !isPointer(v.raw) {
		return c.Set(p, key, withHead(nil, head, v.raw), expire)
	}
	if err := c.beginRecord(p); err != nil {
		return err
	}
	c.changed-- // no record becomes garbage
	if expire != 0 {
		c.due = append(c.due, newDueRecord(expire, p, false))
	}
	c.stored = appendRecordKey(c.stored[:0], p, key)
	c.changedBytes += int64(len(key) + len(head))
	c.store.checkpointedBytes.Add(int64(len(key) + len(head)))
	c.store.locations.noteWrite(p, nil)
	c.store.hasReplacedHeads.Store(true)
	return c.recordError(c.setPointerWithHead(c.stored, v.raw, head))
}

// setPointerWithHead adds the pointer raw to the tables, with another head.
func (c *change) setPointerWithHead(stored, raw, head []byte) error {
	p, err := decodePointer(raw)
	if err != nil {
		return err
	}
	p.valueSize = p.valueSize - uint64(len(p.head)) + uint64(len(head))
	p.head = head
	c.values.pointer = appendPointer(c.values.pointer[:0], p)
	return c.tables.set(stored, c.values.pointer)
}
