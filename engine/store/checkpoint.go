package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
)

var errCheckpointClosed = errors.New("store: the checkpoint is closed")

// Checkpoint builds the tables of one atomic update of the store. Call the Drop methods first, then Set, SetHead and Delete in
// (position, key) order, then Commit or Abort. After any error, the checkpoint can only be aborted. It is not safe for concurrent use.
type Checkpoint struct {
	change
	changed      int64 // estimated number of keys that it sets or deletes
	newKeys      int64 // see NoteNewKeys
	due          []dueRecord
	deletions    deletionCounts // nil unless the store is crowded
	changedBytes int64          // of the keys and values that it sets, and of the keys that it deletes
	trim         bool
	trimTo       int64
	started      bool // records have been written, so drops are no longer allowed
	closed       bool
	locked       bool // it holds the commit lock
	err          error
	stored       []byte // buffer for the stored key
	stampsHeads  bool   // see StampHeads
	stamp        uint64 // of the pointers with new heads; 0 until the first

	droppedSlots *slotSet // of keys, not of nodes; nil if there are none
	changes      changedKeys
}

// dueRecord is a DueKey packed into 24 bytes. An open checkpoint holds one in memory for each key with a TTL.
type dueRecord struct {
	at        int64
	namespace uint32
	hashLow   uint32
	hashHigh  uint16
	slot      uint16
	deleted   bool
}

func newDueRecord(at int64, p Position, deleted bool) dueRecord {
	return dueRecord{at, p.Namespace, uint32(p.Hash), uint16(p.Hash >> 32), p.Slot, deleted}
}

func (r dueRecord) compare(o dueRecord) int {
	if c := cmp.Compare(r.at, o.at); c != 0 {
		return c
	}
	if c := cmp.Compare(r.namespace, o.namespace); c != 0 {
		return c
	}
	if c := cmp.Compare(r.slot, o.slot); c != 0 {
		return c
	}
	if c := cmp.Compare(r.hashHigh, o.hashHigh); c != 0 {
		return c
	}
	return cmp.Compare(r.hashLow, o.hashLow)
}

// NewCheckpoint starts the next checkpoint. It fails while another one is open.
func (s *Store) NewCheckpoint() (*Checkpoint, error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	if err := s.withHandles(func(h *openHandles) error {
		if h.checkpoint {
			return errors.New("store: another checkpoint is open")
		}
		h.checkpoint = true
		return nil
	}); err != nil {
		return nil, err
	}
	c := &Checkpoint{change: s.newChange(s.ingestDir), deletions: s.prepareCheckpoint()}
	c.changes.tracked, c.tables.limitOf = c.values.base >= s.minUnlockedPass(), s.space.tableLimit
	c.values.yield, c.tables.filterBits = s.options.Steps.Checkpoint, checkpointFilterBits
	c.values.sharing.expected = s.dictionaries.lastCheckpoint.Load()
	s.locations.beginChange()
	if err := s.fs.MkdirAll(s.ingestDir, 0o755); err != nil {
		c.end()
		return nil, fmt.Errorf("store: %w", err)
	}
	return c, nil
}

// DropNamespace removes all existing records of a namespace. Records that the same checkpoint sets survive. It must be called
// before the first Set or Delete.
func (c *Checkpoint) DropNamespace(ns uint32) {
	c.drop(InNamespace(ns))
	if ns&Nodes == 0 {
		c.store.locations.removeSlots(nil)
	}
}

// DropRun is like DropNamespace, for the records of one slot whose hashes are in [from, to).
func (c *Checkpoint) DropRun(ns uint32, slot uint16, from, to uint64) {
	c.dropInSlots(ns, slot, slot, InRun(ns, slot, from, to))
}

// DropBetween is like DropNamespace, for the records from one position of a namespace up to another, exclusive.
func (c *Checkpoint) DropBetween(from, to Position) {
	c.dropInSlots(from.Namespace, from.Slot, min(to.Slot, slotCount-1), Between(from, to))
}

// dropInSlots drops a range that lies within the slots first to last.
func (c *Checkpoint) dropInSlots(ns uint32, first, last uint16, r Range) {
	c.drop(r)
	if ns&Nodes != 0 {
		return
	}
	if c.droppedSlots == nil {
		c.droppedSlots = new(slotSet)
	}
	for slot := int(first); slot <= int(last); slot++ {
		c.droppedSlots.add(uint16(slot))
	}
}

func (c *Checkpoint) drop(r Range) {
	if c.started && c.err == nil {
		c.err = errors.New("store: a drop after the first record of a checkpoint")
	}
	c.tables.drops.add(r)
	c.changes.dropped = append(c.changes.dropped, r)
	c.changed += c.store.estimateKeys(r)
}

// estimateKeys returns a high estimate of the number of keys in a range that point to value files. It returns 0 if the store has
// so few value files that all are surveyed anyway.
func (s *Store) estimateKeys(r Range) int64 {
	if len(s.values.current.Load().files) <= minSurveyFiles || s.usable() != nil {
		return 0 // all files are surveyed after every checkpoint
	}
	size, err := s.tableBytes(r)
	if err != nil {
		return math.MaxInt32
	}
	return int64(size / pointerRecordSize)
}

func (s *Store) tableBytes(r Range) (size uint64, err error) {
	defer s.recovered("read", &err)
	return s.db.EstimateDiskUsage(r.from, r.to)
}

// TrimDue removes the records with a deadline <= until that earlier checkpoints wrote to the deadline index. Those of this
// checkpoint are kept. It may be called at any time before Commit.
func (c *Checkpoint) TrimDue(until int64) {
	if !c.trim || until > c.trimTo {
		c.trim, c.trimTo = true, until
	}
}

// DeleteDue removes a record from the deadline index, unless a Set of this checkpoint adds the same record. It may be
// called at any time before Commit.
func (c *Checkpoint) DeleteDue(k DueKey) {
	if !c.trim || k.At > c.trimTo {
		c.addDue(newDueRecord(k.At, k.Position, true))
	}
}

// ExpectDue announces the number of further calls of DeleteDue. It is only a hint.
func (c *Checkpoint) ExpectDue(n int) { c.due = slices.Grow(c.due, n) }

func (c *Checkpoint) addDue(r dueRecord) {
	if n := len(c.due); n == cap(c.due) { // append grows a long slice in smaller steps, which leaves more garbage
		c.due = slices.Grow(c.due, n)
	}
	c.due = append(c.due, r)
}

// Set stores a key's record. If expire (Unix milliseconds) is not 0, it also adds the key to the deadline index. The key and the
// value are copied.
func (c *Checkpoint) Set(p Position, key, value []byte, expire int64) error {
	if err := c.beginRecord(p); err != nil {
		return err
	}
	if expire != 0 {
		c.addDue(newDueRecord(expire, p, false))
	}
	c.stored = appendRecordKey(c.stored[:0], p, key)
	c.changedBytes += int64(len(key) + len(value))
	c.store.checkpointedBytes.Add(int64(len(key) + len(value)))
	raw, err := c.values.add(c.stored, value, 0)
	if err != nil {
		return c.recordError(err)
	}
	c.store.locations.noteWrite(p, raw)
	return c.recordError(c.tables.set(c.stored, raw))
}

// Delete removes a key's record, if there is one.
func (c *Checkpoint) Delete(p Position, key []byte) error {
	if err := c.beginRecord(p); err != nil {
		return err
	}
	c.stored = appendRecordKey(c.stored[:0], p, key)
	c.store.locations.noteWrite(p, nil)
	if c.deletions != nil {
		c.deletions.of(p.Namespace)[int(p.Slot)%slotCount/(slotCount/countedRanges)]++
	}
	c.changedBytes += int64(len(c.stored))
	return c.recordError(c.tables.remove(c.stored))
}

// NoteNewKeys reports that at least n of the keys that the checkpoint sets have no record yet. They leave no garbage, so
// the collector need not look for it. It may be called at any time before Commit.
func (c *Checkpoint) NoteNewKeys(n int64) { c.newKeys = max(n, 0) }

// beginRecord validates the checkpoint's state and the position of the next record, and counts the record as a change.
func (c *Checkpoint) beginRecord(p Position) error {
	switch {
	case c.closed:
		return errCheckpointClosed
	case c.err != nil:
		return c.err
	case p.Hash > maxNodeHash || p.Hash > maxHash && p.Namespace&Nodes == 0:
		return c.recordError(fmt.Errorf("store: hash %x has too many bits for namespace %x", p.Hash, p.Namespace))
	}
	c.finishDrops()
	c.changed++
	c.changes.add(p)
	return nil
}

// finishDrops merges the dropped ranges, and removes the dropped slots from the location cache. Only the first call has an
// effect.
func (c *Checkpoint) finishDrops() {
	if !c.started {
		c.started = true
		c.tables.drops.merge()
		if c.droppedSlots != nil {
			c.store.locations.removeSlots(c.droppedSlots)
		}
	}
}

// recordError saves the checkpoint's first error, and returns err.
func (c *Checkpoint) recordError(err error) error {
	if err != nil && c.err == nil {
		c.err = err
	}
	return err
}

// Commit finishes and syncs the checkpoint's files, and ingests them atomically. If it returns nil, the checkpoint is durable and
// visible. If it fails, the store is unchanged, unless Options.Fatal was called. It closes the checkpoint in either case.
func (c *Checkpoint) Commit(m Meta) error {
	if c.closed {
		return errCheckpointClosed
	}
	err := c.err
	if err == nil {
		err = c.commit(m)
	}
	if err != nil {
		return errors.Join(err, c.Abort())
	}
	c.end()
	return nil
}

func (c *Checkpoint) commit(m Meta) error {
	s := c.store
	if err := s.usable(); err != nil {
		return err
	}
	if old, ok := s.Meta(); ok && m.Index < old.Index {
		return fmt.Errorf("store: checkpoint at index %d, the store has %d", m.Index, old.Index)
	}
	c.finishDrops()
	if err := c.writeDue(); err != nil {
		return err
	}
	if err := c.finishValues(); err != nil {
		return err
	}
	if err := c.lock(); err != nil {
		return err
	}
	kept, valueBytes := s.values.current.Load().files, c.values.written
	if err := c.finishTables(m, kept); err != nil {
		return err
	}
	s.space.commits.Add(1)
	defer s.space.commits.Add(1)
	if err := c.apply(kept, s.ingest); err != nil {
		return err
	}
	s.space.noteCheckpoint(c.deletions, c.changedBytes, c.tables.bytes+valueBytes)
	s.dictionaries.lastCheckpoint.Store(c.values.sharing.given)
	s.chargeCollector(valueBytes)
	s.collector.noteCommit(&c.changes)
	s.noteChanges(max(c.changed-c.newKeys, 0), len(c.changes.dropped) > 0)
	return s.publishMeta(m)
}

// lock takes the commit lock until the checkpoint ends, unless it has it already.
func (c *Checkpoint) lock() error {
	if c.locked {
		return nil
	}
	err := c.store.lockCommits(context.Background(), true)
	c.locked = err == nil
	return err
}

// minDueTable is the number of index records from which a checkpoint gives them a table of their own. New deadlines are
// mostly later than all others, so that table overlaps few others.
const minDueTable = 256

// writeDue writes the deadline index's records, which sort after all keys.
func (c *Checkpoint) writeDue() error {
	if len(c.due) >= minDueTable && c.tables.writer != nil {
		if err := c.tables.closeTable([]byte{kindDue}); err != nil {
			return err
		}
	}
	if c.trim {
		c.tables.drops.add(dueRange(c.trimTo))
	}
	c.due = sortDue(c.due)
	for i := 0; i < len(c.due); {
		r := c.due[i]
		for i++; i < len(c.due) && c.due[i].compare(r) == 0; i++ { // keys whose hashes collide share a record
			r.deleted = r.deleted && c.due[i].deleted
		}
		c.stored = appendDue(c.stored[:0], DueKey{At: r.at, Position: Position{Namespace: r.namespace, Slot: r.slot,
			Hash: uint64(r.hashHigh)<<32 | uint64(r.hashLow)}})
		var err error
		if r.deleted {
			err = c.tables.remove(c.stored)
		} else {
			err = c.tables.set(c.stored, nil)
		}
		if err != nil {
			return err
		}
	}
	c.due = nil
	return nil
}

// Abort closes the checkpoint and removes its files. It does nothing after Commit, so it may be deferred.
func (c *Checkpoint) Abort() error {
	if c.closed {
		return nil
	}
	err := c.discard()
	c.end()
	return err
}

// end marks the checkpoint as closed, which allows the next one to start.
func (c *Checkpoint) end() {
	c.closed = true
	c.due = nil
	if c.locked {
		c.store.unlockCommits()
	}
	c.store.locations.endChange()
	_ = c.store.withHandles(func(h *openHandles) error { h.checkpoint = false; return nil })
	c.store.wakeCollector() // also after a failure: the disk may be full
}
