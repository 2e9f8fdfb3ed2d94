package store

import (
	"bytes"
	"errors"
	"slices"
	"sync"
)

// Lookup names one record of a batch.
type Lookup struct {
	Position Position
	Key      []byte
}

// GetBatch looks up several keys, and calls fn with the index and the value of each key that exists. The calls come
// in any order, and the value is valid only during the call. The first error, of a read or of fn, ends the batch and is returned. With a
// location cache (SetLocationLimit), a concurrent checkpoint may be visible for only some of the keys.
//
// The lookups may have any order, but cost least when they are sorted by Lookup.Compare. On Linux, their reads from disk are
// concurrent.
func (s *Store) GetBatch(lookups []Lookup, fn func(i int, value []byte) error) error {
	return s.runBatch(nil, batchRequest{lookups: lookups, onValue: fn})
}

// GetBatch is Store.GetBatch in the view.
func (v *View) GetBatch(lookups []Lookup, fn func(i int, value []byte) error) error {
	return v.store.runBatch(v, batchRequest{lookups: lookups, onValue: fn})
}

// GetHeadBatch is GetBatch for the heads of values. It reads no value file.
func (s *Store) GetHeadBatch(lookups []Lookup, fn func(i int, head Head) error) error {
	return s.runBatch(nil, batchRequest{lookups: lookups, onHead: func(i int, _ []byte, head Head) error { return fn(i, head) }})
}

// GetHeads is GetHeadBatch with one buffered read at a time. It calls fn in the order of the lookups. It suits a caller
// that holds a lock, because a busy scheduler may notice the completion of a direct read only after milliseconds.
func (s *Store) GetHeads(lookups []Lookup, fn func(i int, head Head) error) error {
	err := s.usable()
	for i := 0; i < len(lookups) && err == nil; i++ {
		err = s.runBatch(nil, batchRequest{lookups: lookups[i : i+1], buffered: true, onHead: func(_ int, _ []byte, head Head) error { return fn(i, head) }})
	}
	return err
}

// batchRequest has either lookups or positions, and one of the callbacks. Positions need onHead.
type batchRequest struct {
	lookups   []Lookup
	positions []Position
	buffered  bool // use no direct I/O
	onValue   func(i int, value []byte) error
	onHead    func(i int, key []byte, head Head) error
	onRaw     func(i int, raw []byte) error // gets the inline value or the pointer
}

// batch is the state of one request. Each lookup takes the first of three ways that can decide it: the location cache
// (locations.go), the tables' indexes in memory (direct.go), or a Pebble iterator.
type batch struct {
	batchRequest
	store *Store
	view  *View // nil for the current state

	files   *fileSet   // that pointers refer to
	changes uint64     // the location cache's count from before files was acquired
	tables  *tableList // valid together with files; may be nil
	missed  []int      // lookups that are left to the next way
	absent  int        // direct lookups of keys that no table has
	counts  LookupCounts

	reads   batchReads
	buffers *readBuffers
	blocks  *blockReader
}

var batches = sync.Pool{New: func() any { return new(batch) }}

func (s *Store) runBatch(view *View, request batchRequest) (err error) {
	if err := s.usable(); err != nil {
		return err
	}
	defer s.recovered("read", &err)
	b := batches.Get().(*batch)
	b.batchRequest, b.store, b.view = request, s, view
	b.buffers, b.blocks = newReadBuffers(), blockReaders.Get().(*blockReader)
	if !b.buffered {
		b.reads.useDirect = s.cache.modes.chooseForBatch()
	}
	defer b.close()
	for i := range len(b.lookups) + len(b.positions) {
		b.missed = append(b.missed, i)
	}
	if view == nil {
		lookups := len(b.missed)
		err = b.seekWithoutPebble()
		s.direct.observeBatch(lookups, len(b.missed), b.absent)
		if b.counts.Direct = int64(lookups - len(b.missed)); err == nil {
			s.cache.lookups.add(b.counts)
		}
	}
	if err != nil || len(b.missed) == 0 {
		return err
	}
	return b.seekInPebble()
}

func (b *batch) close() {
	b.closeReads()
	b.buffers.recycle()
	blockReaders.Put(b.blocks)
	*b = batch{missed: b.missed[:0], reads: b.reads}
	batches.Put(b)
}

// target returns the stored key of a lookup, or its encoded position. The result is valid until the next call.
func (b *batch) target(i int) []byte {
	if b.positions != nil {
		b.buffers.stored = appendPosition(b.buffers.stored[:0], b.positions[i])
	} else {
		b.buffers.stored = appendRecordKey(b.buffers.stored[:0], b.lookups[i].Position, b.lookups[i].Key)
	}
	return b.buffers.stored
}

// retryMissed calls seek for each missed lookup. Afterwards, missed has the lookups that were missed again.
func (b *batch) retryMissed(seek func(i int) error) error {
	n := len(b.missed)
	for _, i := range b.missed {
		if err := seek(i); err != nil {
			return err
		}
	}
	b.missed = slices.Delete(b.missed, 0, n)
	return nil
}

// miss leaves a lookup to the next way.
func (b *batch) miss(i int) error {
	b.missed = append(b.missed, i)
	return nil
}

// seekWithoutPebble completes the lookups that the location cache or the tables' indexes can decide.
func (b *batch) seekWithoutPebble() error {
	s := b.store
	b.changes = s.locations.changes.Load()
	b.files = s.values.acquire()
	defer b.files.release()
	if b.onValue != nil && s.locations.bytes.Load() > 0 {
		if err := b.retryMissed(b.seekCached); err != nil {
			return err
		}
	}
	seeks := len(b.missed)
	if seeks > 0 {
		b.tables = s.currentList(b.files, seeks)
	}
	if b.tables != nil {
		defer func() { s.direct.hits.Add(int64(max(seeks-len(b.missed), 0))) }()
		if err := b.retryMissed(func(i int) error { return b.seekInTables(i, 0) }); err != nil {
			return err
		}
	}
	return b.awaitReads()
}

func (b *batch) seekCached(i int) error {
	if at, ok := b.files.locateCached(b.lookups[i].Position); ok {
		return b.startRead(fileRead{lookup: i, kind: valueKind, at: at})
	}
	return b.miss(i)
}

// seekInTables starts the read of the next block that may have a key, searching from the given run on.
func (b *batch) seekInTables(i, from int) error {
	switch c, result := b.store.nextBlock(b.tables, from, b.blocks, b.target(i)); result {
	case undecided:
		return b.miss(i)
	case maybePresent:
		return b.startBlockRead(i, c, c.location())
	}
	b.absent++
	return nil
}

func (b *batch) startBlockRead(i int, c blockCursor, at location) error {
	if at.recordSize > maxPooledBuffer {
		return b.miss(i)
	}
	return b.startRead(fileRead{lookup: i, kind: tableKind, at: at, cursor: c})
}

// seekPastBlock continues a lookup after a block in which all keys are below the target.
func (b *batch) seekPastBlock(i int, c blockCursor) error {
	switch {
	case c.ambiguous && c.blocks == nil:
		return b.miss(i)
	case c.ambiguous && c.block+1 < len(c.blocks.blocks):
		c.block++
		return b.startBlockRead(i, c, c.location())
	}
	return b.seekPastTable(i, c)
}

// seekPastTable continues a lookup after reads in a table that does not have the key.
func (b *batch) seekPastTable(i int, c blockCursor) error {
	if c.lacksFilter && !c.isIndexBlock {
		b.counts.ExtraReads++
	}
	return b.seekInTables(i, c.run+1)
}

// completeRead continues the lookup that has waited for a read.
func (b *batch) completeRead(r fileRead, data []byte, err error) error {
	switch {
	case r.kind == tableKind && err != nil: // Pebble reports the error, unless a compaction has removed the table
		return b.miss(r.lookup)
	case r.kind == tableKind && r.cursor.isIndexBlock:
		return b.searchIndexBlock(r, data)
	case r.kind == tableKind:
		return b.searchBlock(r, data)
	case err != nil:
		return err
	}
	return b.deliverRecord(r, data)
}

// deliverRecord passes the value in a record to the callback, and adds the record to the location cache.
func (b *batch) deliverRecord(r fileRead, record []byte) error {
	at, cached := r.at, r.at.valueSize == unknownSize
	value, err := b.store.decodePayload(at, record, b.target(r.lookup), b.buffers)
	if cached && errors.Is(err, errOtherKey) { // a collision in the location cache
		return b.miss(r.lookup)
	} else if err != nil {
		return err
	}
	b.buffers.head = r.head
	at.head = b.buffers.head[:len(at.head)]
	if b.view == nil && !cached && !at.hasOtherHead(value) {
		b.store.locations.noteRead(b.lookups[r.lookup].Position, at.pointer, b.changes)
	}
	if value, err = at.applyHead(value, b.buffers); err != nil {
		return err
	}
	return b.onValue(r.lookup, value)
}

// searchIndexBlock continues a lookup in the index block that has been read for it.
func (b *batch) searchIndexBlock(r fileRead, data []byte) error {
	b.counts.ExtraReads++
	target, c := b.target(r.lookup), r.cursor
	h, limit, ok := b.blocks.seekIndex(data, target)
	switch {
	case !ok:
		return b.miss(r.lookup)
	case limit == nil:
		return b.seekPastBlock(r.lookup, c)
	}
	// A limit may be the beginning of the next block's first key.
	c.blocks, c.isIndexBlock, c.ambiguous = nil, false, bytes.HasPrefix(limit, target)
	r.at.offset, r.at.recordSize = h.Offset, uint64(blockEnd(h))-h.Offset
	return b.startBlockRead(r.lookup, c, r.at)
}

// searchBlock continues a lookup in the data block that has been read for it.
func (b *batch) searchBlock(r fileRead, data []byte) error {
	target := b.target(r.lookup)
	switch e, ok := b.blocks.seek(data, target); {
	case !ok:
		return b.miss(r.lookup)
	case e.stored == nil:
		return b.seekPastBlock(r.lookup, r.cursor)
	case !bytes.HasPrefix(e.stored, target) || b.positions == nil && len(e.stored) > len(target):
		return b.seekPastTable(r.lookup, r.cursor)
	case e.deleted:
		return nil
	default:
		return b.deliver(r.lookup, e.stored, e.raw)
	}
}

// deliver passes a record to the callback, or starts the read of its value. raw is an inline value or a pointer.
func (b *batch) deliver(i int, stored, raw []byte) error {
	if b.onRaw != nil {
		return b.onRaw(i, raw)
	}
	if b.onHead != nil {
		head, err := b.files.headOf(raw)
		if err != nil {
			return err
		}
		return b.onHead(i, keyOf(stored), head)
	}
	if !isPointer(raw) {
		return b.onValue(i, raw)
	}
	at, err := b.files.locate(raw)
	if err != nil {
		return err
	}
	r := fileRead{lookup: i, kind: valueKind, at: at}
	copy(r.head[:], at.head)
	return b.startRead(r)
}

// seekInPebble completes all remaining lookups.
func (b *batch) seekInPebble() (err error) {
	b.changes = b.store.locations.changes.Load()
	r, err := b.store.newLookupReader(b.view)
	if err != nil {
		return err
	}
	defer r.close(&err)
	b.files, b.tables = r.files, nil
	slices.Sort(b.missed)
	for _, i := range b.missed {
		if err := b.seekWithIterator(r, i); err != nil {
			return err
		}
	}
	return b.awaitReads() // while the reader pins the files
}

func (b *batch) seekWithIterator(r reader, i int) error {
	deliver := func() error {
		raw, err := r.rawValue()
		if err != nil {
			return err
		}
		return b.deliver(i, r.it.Key(), raw)
	}
	target := b.target(i)
	if b.positions == nil {
		if found, err := r.seek(target); !found {
			return err
		}
		return deliver()
	}
	for ok := r.seekPosition(target); ok && bytes.HasPrefix(r.it.Key(), target); ok = r.it.Next() {
		if err := deliver(); err != nil {
			return err
		}
	}
	return b.store.explain("read", r.it.Error()) // the next seek would clear it
}
