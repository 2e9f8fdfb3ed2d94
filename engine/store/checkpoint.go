package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
)

var errCheckpointOver = errors.New("store: the checkpoint is over")

// Checkpoint builds the tables of one change of the store. Drops come first, then Set and Delete in the order of
// (position, key), then Commit or Abort. An error of any method is final: Abort is what is left. It belongs to one goroutine.
type Checkpoint struct {
	change
	changed      int64 // about how many keys it sets or deletes
	due          []dueRecord
	deletions    deletionCounts // nil unless the store is crowded
	changedBytes int64          // of the keys and values that it sets, and of the keys that it deletes
	trim         bool
	trimTo       int64
	started      bool // records have been written: too late for drops
	over         bool
	err          error
	stored       []byte // buffer for the stored key

	droppedSlots *slotSet // of keys, not of nodes; nil if there are none
	changes      changedKeys
}

// dueRecord is a DueKey in 24 bytes: a checkpoint holds one for each key with a time to live until it is committed.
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
	if err := s.hold(func(h *holds) error {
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
	s.locations.beginChange()
	if err := s.fs.MkdirAll(s.ingestDir, 0o755); err != nil {
		c.end()
		return nil, fmt.Errorf("store: %w", err)
	}
	return c, nil
}

// DropNamespace removes all that the store has in a name space. Set in the same checkpoint survives: it is as if drops
// came first. Must come before the first Set or Delete.
func (c *Checkpoint) DropNamespace(ns uint32) {
	c.drop(InNamespace(ns))
	if ns&Nodes == 0 {
		c.store.locations.removeSlots(nil)
	}
}

// DropSlot removes all that the store has in one slot of a name space, as DropNamespace does.
func (c *Checkpoint) DropSlot(ns uint32, slot uint16) { c.dropInSlot(ns, slot, InSlot(ns, slot)) }

// DropRun removes what the store has between two hashes of one slot, the second excluded, as DropNamespace does.
func (c *Checkpoint) DropRun(ns uint32, slot uint16, from, to uint64) {
	c.dropInSlot(ns, slot, InRun(ns, slot, from, to))
}

func (c *Checkpoint) dropInSlot(ns uint32, slot uint16, r Range) {
	c.drop(r)
	if ns&Nodes == 0 {
		if c.droppedSlots == nil {
			c.droppedSlots = new(slotSet)
		}
		c.droppedSlots.add(slot)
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

// estimateKeys returns about how many keys of a range point to value files, erring on the high side.
func (s *Store) estimateKeys(r Range) int64 {
	if len(s.values.current.Load().files) <= minSurveyFiles || s.usable() != nil {
		return 0 // every checkpoint has all files surveyed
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

// TrimDue removes the index records with a deadline <= until that earlier checkpoints wrote; those of this one stay.
// May come at any time before Commit.
func (c *Checkpoint) TrimDue(until int64) {
	if !c.trim || until > c.trimTo {
		c.trim, c.trimTo = true, until
	}
}

// DeleteDue removes a record from the deadline index, unless a Set of this checkpoint adds the same record. It may be
// called at any time before Commit.
func (c *Checkpoint) DeleteDue(k DueKey) {
	if !c.trim || k.At > c.trimTo {
		c.due = append(c.due, newDueRecord(k.At, k.Position, true))
	}
}

// Set stores a key's record. With expire != 0 (Unix milliseconds) it also goes into the deadline index. Key and value
// are copied.
func (c *Checkpoint) Set(p Position, key, value []byte, expire int64) error {
	if err := c.begin(p); err != nil {
		return err
	}
	if expire != 0 {
		c.due = append(c.due, newDueRecord(expire, p, false))
	}
	c.stored = appendRecordKey(c.stored[:0], p, key)
	c.changedBytes += int64(len(key) + len(value))
	c.store.checkpointedBytes.Add(int64(len(key) + len(value)))
	raw, err := c.values.add(c.stored, value)
	if err != nil {
		return c.note(err)
	}
	c.store.locations.noteWrite(p, raw)
	return c.note(c.tables.set(c.stored, raw))
}

// Delete removes a key's record, if there is one.
func (c *Checkpoint) Delete(p Position, key []byte) error {
	if err := c.begin(p); err != nil {
		return err
	}
	c.stored = appendRecordKey(c.stored[:0], p, key)
	c.store.locations.noteWrite(p, nil)
	if c.deletions != nil {
		c.deletions.of(p.Namespace)[int(p.Slot)%slotCount/(slotCount/countedRanges)]++
	}
	c.changedBytes += int64(len(c.stored))
	return c.note(c.tables.remove(c.stored))
}

// begin checks what every record needs, and settles the drops before the first.
func (c *Checkpoint) begin(p Position) error {
	switch {
	case c.over:
		return errCheckpointOver
	case c.err != nil:
		return c.err
	case p.Hash > maxNodeHash || p.Hash > maxHash && p.Namespace&Nodes == 0:
		return c.note(fmt.Errorf("store: hash %x has too many bits for name space %x", p.Hash, p.Namespace))
	}
	c.start()
	c.changed++
	c.changes.add(p)
	return nil
}

func (c *Checkpoint) start() {
	if !c.started {
		c.started = true
		c.tables.drops.settle()
		if c.droppedSlots != nil {
			c.store.locations.removeSlots(c.droppedSlots)
		}
	}
}

func (c *Checkpoint) note(err error) error {
	if err != nil && c.err == nil {
		c.err = err
	}
	return err
}

// Commit writes what is left, syncs, and brings everything in at once. When it returns nil the checkpoint is durable
// and visible. When it fails, the store is as before, unless Options.Fatal was called. The checkpoint is over either way.
func (c *Checkpoint) Commit(m Meta) error {
	if c.over {
		return errCheckpointOver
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
	c.start()
	if err := c.writeDue(); err != nil {
		return err
	}
	if err := c.finishValues(); err != nil {
		return err
	}
	if err := s.lockCommits(context.Background(), true); err != nil {
		return err
	}
	defer s.unlockCommits()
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
	s.collector.checkpointBytes.Store(valueBytes)
	s.collector.noteCommit(&c.changes, valueBytes)
	s.noteChanges(c.changed)
	return s.committed(m)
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
	slices.SortFunc(c.due, dueRecord.compare)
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

// Abort removes the files. After Commit it does nothing, so it may be deferred.
func (c *Checkpoint) Abort() error {
	if c.over {
		return nil
	}
	err := c.discard()
	c.end()
	return err
}

func (c *Checkpoint) end() {
	c.over = true
	c.due = nil
	c.store.locations.endChange()
	_ = c.store.hold(func(h *holds) error { h.checkpoint = false; return nil })
	c.store.wakeCollector() // also after a failure: the disk may be full
}
