package store

import (
	"bytes"
	"slices"
)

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

// FindValueInFile is FindValues for a key that the tables cannot be read for. It searches the value files instead. file is Head.File
// from any time since the key's value was last written.
func (c *Checkpoint) FindValueInFile(l Lookup, file uint64) StoredValue {
	if c.closed || c.recordError(c.lock()) != nil {
		return StoredValue{}
	}
	s, b := c.store, newReadBuffers()
	defer b.recycle()
	stored := appendRecordKey(nil, l.Position, l.Key)
	only := Range{stored, append(slices.Clip(stored), 0)}
	for _, number := range s.successorsOf(file) {
		if f := s.values.current.Load().find(number); f != nil {
			if _, raw := s.searchValueFile(f, only, b)(); raw != nil {
				return StoredValue{raw}
			}
		}
	}
	return StoredValue{}
}

// movedFiles records that a pass of the garbage collector has copied the live records of some files to others.
type movedFiles struct{ from, to []uint64 }

// maxMovedFiles is the number of passes that a store remembers.
const maxMovedFiles = 1024

func fileNumbers(files []*valueFile) (numbers []uint64) {
	for _, f := range files {
		numbers = append(numbers, f.number)
	}
	return numbers
}

// noteMovedFiles remembers a pass that has been committed. The caller holds the commit lock.
func (s *Store) noteMovedFiles(from, to []uint64) {
	v := &s.values
	v.moved = append(v.moved[max(len(v.moved)+1-maxMovedFiles, 0):], movedFiles{from, to})
}

// successorsOf returns a file's number, and those of all files to which its records may have moved. These have no older record of a key
// that was live in the file, because their passes began after that was written. The caller holds the commit lock.
func (s *Store) successorsOf(file uint64) []uint64 {
	numbers := []uint64{file}
	for _, m := range s.values.moved {
		if slices.ContainsFunc(m.from, func(n uint64) bool { return slices.Contains(numbers, n) }) {
			numbers = append(numbers, m.to...)
		}
	}
	return numbers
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
		c.addDue(newDueRecord(expire, p, false))
	}
	c.stored = appendRecordKey(c.stored[:0], p, key)
	c.changedBytes += int64(len(key) + len(head))
	c.store.checkpointedBytes.Add(int64(len(key) + len(head)))
	c.store.locations.noteWrite(p, nil)
	c.store.hasReplacedHeads.Store(true)
	return c.recordError(c.setPointerWithHead(c.stored, v.raw, head, c.headStamp()))
}

// setPointerWithHead adds the pointer raw to the tables, with another head and stamp.
func (c *change) setPointerWithHead(stored, raw, head []byte, stamp uint64) error {
	p, err := decodePointer(raw)
	if err != nil {
		return err
	}
	p.valueSize = p.valueSize - uint64(len(p.head)) + uint64(len(head))
	p.head, p.stamp = head, stamp
	c.values.pointer = appendPointer(c.values.pointer[:0], p)
	return c.tables.set(stored, c.values.pointer)
}
