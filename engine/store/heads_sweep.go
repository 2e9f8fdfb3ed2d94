package store

import (
	"bytes"
	"slices"
	"sort"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// A sweep makes many lookups whose keys are close together. It searches one run of tables at a time, the newest first, with the indexes
// and filters of direct lookups (direct.go). So it reads only blocks that may have one of the keys, reads neighboring blocks with one
// request, and decodes each block once. Keys that direct lookups cannot decide are left to a sweepIterator.

// maxSweepGap is the number of unneeded bytes that a sweep reads to save a request.
const maxSweepGap = 48 << 10

// HeadSweep describes the keys of SweepHeads. In its functions, i is an index in Positions.
type HeadSweep struct {
	Positions []Position // ascending
	// IsWanted reports whether a key at a position is the one that is looked up. Hashes may collide.
	IsWanted func(i int, key []byte) bool
	// OnHead is called for each wanted key that has a record, in any order.
	OnHead func(i int, key []byte, head Head) error
	// Pace is called every few dozen microseconds.
	Pace func()
}

// SweepHeads looks up the heads of keys. It bypasses the block cache, and is cheaper than HeadsAtEach if many blocks have one of the keys.
func (s *Store) SweepHeads(request HeadSweep) (err error) {
	if err := s.usable(); err != nil || len(request.Positions) == 0 {
		return err
	}
	defer s.recovered("read", &err)
	w := sweeps.Get().(*sweep)
	w.HeadSweep, w.store, w.files, w.blocks = request, s, s.values.acquire(), blockReaders.Get().(*blockReader)
	w.states = make([]sweptState, len(w.Positions))
	defer w.close()
	list := s.currentList(w.files, len(w.Positions))
	if list == nil {
		return w.finishWithIterator(sweptPending)
	}
	for i := range w.Positions {
		w.hashes = append(w.hashes, filterHash(w.target(i)))
	}
	for _, run := range list.runs {
		if err := w.searchRun(run); err != nil {
			return err
		}
	}
	return w.finishWithIterator(sweptUndecided)
}

// sweptState is the progress of one lookup.
type sweptState uint8

const (
	sweptPending sweptState = iota // no run so far has the key
	sweptDone
	sweptUndecided
)

// sweep is the state of SweepHeads.
type sweep struct {
	HeadSweep
	store  *Store
	files  *fileSet
	states []sweptState
	reads  []sweptBlock // of the current run
	prefix []byte

	hashes     []uint32 // the filterHash of each lookup
	candidates []int32  // the lookups that a table may have the key for

	blocks *blockReader
	table  *directTable   // that file belongs to
	file   *uncached.File // nil if it cannot be opened
}

var sweeps = sync.Pool{New: func() any { return new(sweep) }}

func (w *sweep) close() {
	w.closeTable()
	w.files.release()
	blockReaders.Put(w.blocks)
	clear(w.reads[:cap(w.reads)])
	*w = sweep{reads: w.reads[:0], hashes: w.hashes[:0], candidates: w.candidates}
	sweeps.Put(w)
}

// sweptBlock is a block that may have the key of a lookup.
type sweptBlock struct {
	lookup       int
	cursor       blockCursor
	offset, size uint64
}

func newSweptBlock(lookup int, c blockCursor) sweptBlock {
	offset, size := c.blocks.extent(c.block)
	return sweptBlock{lookup: lookup, cursor: c, offset: offset, size: size}
}

// target returns the encoded position of a lookup. It is valid until the next call.
func (w *sweep) target(i int) []byte {
	w.prefix = appendPosition(w.prefix[:0], w.Positions[i])
	return w.prefix
}

// searchRun continues the pending lookups in a run of tables.
func (w *sweep) searchRun(tables []*directTable) error {
	w.planReads(tables)
	for done := 0; done < len(w.reads); { // a search may add a read
		n, size := mergeSwept(w.reads[done:])
		if err := w.searchBlocks(w.reads[done:done+n], size); err != nil {
			return err
		}
		done += n
	}
	return nil
}

// planReads sets w.reads to the first block of each pending lookup that a run may have the key for.
func (w *sweep) planReads(tables []*directTable) {
	w.reads = w.reads[:0]
	first := w.target(0)
	tables = tables[sort.Search(len(tables), func(i int) bool { return !tables[i].endsBefore(first) }):]
	for n, from := 0, 0; n < len(tables) && from < len(w.states); n++ {
		t := tables[n]
		to := sort.Search(len(w.states), func(i int) bool { return t.endsBefore(w.target(i)) })
		if to > from && !t.beginsAfter(w.target(to-1)) {
			w.planTable(t, from, to)
		}
		from = max(from, to)
	}
}

// planTable is planReads for one table, and the lookups from one index up to another. None of their keys is above the table.
func (w *sweep) planTable(t *directTable, from, to int) {
	w.candidates = w.candidates[:0]
	for i := from; i < to; i++ {
		if w.states[i] == sweptPending {
			w.candidates = append(w.candidates, int32(i))
		}
	}
	if x := w.store.indexOf(t, w.blocks); x != nil && !x.deletions.mayCoverKeys() {
		w.candidates = narrowByFilter(x.filter, w.hashes, w.candidates)
	}
	for n, i := range w.candidates {
		if n%(8*lookupsPerYield) == 0 {
			w.Pace()
		}
		target := w.target(int(i))
		if t.beginsAfter(target) {
			continue
		}
		switch c, result := w.store.findBlock(t, w.blocks, target); {
		case result == absent:
		case result == undecided || c.isIndexBlock:
			w.states[i] = sweptUndecided
		default:
			w.reads = append(w.reads, newSweptBlock(int(i), c))
		}
	}
}

// mergeSwept returns the number of the first blocks that one request can read, and the size of that request.
func mergeSwept(reads []sweptBlock) (n int, size uint64) {
	first := &reads[0]
	for n, size = 1, first.size; n < len(reads); n++ {
		r := &reads[n]
		isNear := r.cursor.table == first.cursor.table && r.offset >= first.offset && r.offset <= first.offset+size+maxSweepGap
		if !isNear || r.offset+r.size-first.offset > uncached.MaxRange {
			break
		}
		size = max(size, r.offset+r.size-first.offset)
	}
	return n, size
}

// searchBlocks reads blocks with one request of the given size, and continues their lookups. The iterator reports any errors of reads.
func (w *sweep) searchBlocks(reads []sweptBlock, size uint64) error {
	start := reads[0].offset
	data := w.read(reads[0].cursor.table, start, size)
	isLoaded := false
	for n := range reads {
		r := &reads[n]
		if n == 0 || r.offset != reads[n-1].offset {
			isLoaded = data != nil && w.blocks.load(data[r.offset-start:][:r.size])
		}
		if !isLoaded {
			w.states[r.lookup] = sweptUndecided
		} else if err := w.searchBlock(r); err != nil {
			return err
		}
		if n%lookupsPerYield == 0 {
			w.Pace()
		}
	}
	return nil
}

// searchBlock continues a lookup in the loaded block.
func (w *sweep) searchBlock(r *sweptBlock) error {
	target, iter := w.target(r.lookup), &w.blocks.iter
	kv := iter.SeekGE(target, 0)
	if kv == nil {
		if c := r.cursor; c.ambiguous && c.block+1 < len(c.blocks.blocks) {
			c.block++
			w.reads = append(w.reads, newSweptBlock(r.lookup, c))
		}
		return nil
	}
	if !bytes.HasPrefix(kv.K.UserKey, target) {
		return nil
	}
	key, kind := keyOf(kv.K.UserKey), kv.K.Kind()
	isSet := kind == pebble.InternalKeyKindSet || kind == pebble.InternalKeyKindSetWithDelete
	if !w.IsWanted(r.lookup, key) || !isSet && kind != pebble.InternalKeyKindDelete {
		w.states[r.lookup] = sweptUndecided
		return nil
	}
	w.states[r.lookup] = sweptDone
	if !isSet {
		return nil
	}
	head, err := w.files.headOf(kv.V.InPlaceValue())
	if err != nil {
		return err
	}
	return w.OnHead(r.lookup, key, head)
}

// read returns bytes of a table, which are valid until the next call, or nil if they cannot be read.
func (w *sweep) read(t *directTable, offset, size uint64) []byte {
	if t != w.table {
		w.closeTable()
		open := uncached.OpenCached
		if w.store.cache.modes.sweepsDirectly() {
			open = uncached.Open
		}
		w.table = t
		w.file, _ = open(w.store.options.FS, t.file.path, unpaced) // a compaction may have removed the table
	}
	if w.file == nil || size > uncached.MaxRange {
		return nil
	}
	data, _ := w.file.ReadRange(int64(offset), int(size))
	return data
}

func (w *sweep) closeTable() {
	if w.file != nil {
		_ = w.file.Close() // it was only read
	}
	w.table, w.file = nil, nil
}

// finishWithIterator completes the lookups that are in the given state.
func (w *sweep) finishWithIterator(state sweptState) (err error) {
	first := slices.Index(w.states, state)
	if first < 0 {
		return nil
	}
	bounds := Range{from: bytes.Clone(w.target(first)), to: upperBound(w.target(len(w.states) - 1))}
	r, err := w.store.newSweepReader(nil, bounds, sweepOptions{})
	if err != nil {
		return err
	}
	defer r.close(&err)
	for i := first; i < len(w.states); i++ {
		if w.states[i] != state {
			continue
		}
		if err := w.seekWithIterator(r, i); err != nil {
			return err
		}
		if i%lookupsPerYield == 0 {
			w.Pace()
		}
	}
	return nil
}

func (w *sweep) seekWithIterator(r reader, i int) error {
	target := w.target(i)
	for ok := r.it.SeekGE(target); ok && bytes.HasPrefix(r.it.Key(), target); ok = r.it.Next() {
		if key := keyOf(r.it.Key()); w.IsWanted(i, key) {
			head, err := r.head()
			if err != nil {
				return err
			}
			return w.OnHead(i, key, head)
		}
	}
	return w.store.explain("read", r.it.Error()) // the next seek would clear it
}
