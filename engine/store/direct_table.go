package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
)

// keySchema is Pebble's default, with which all tables are written.
var keySchema = colblk.DefaultKeySchema(comparer, 16)

// directTable is a table for direct lookups. Its index is loaded by the first lookup.
type directTable struct {
	file              valueFile // only for its place in the cache of open files
	smallest, largest []byte
	endsOpen          bool // largest is the exclusive end of a range deletion
	inLastLevel       atomic.Bool

	// The sizes of the optional parts. They are estimates until the index has been loaded once.
	dataIndexBytes, filterBytes atomic.Int64
	wanted                      atomic.Uint32 // the indexParts that fit into memory
	chosen                      indexParts    // the next value of wanted; guarded by directTables.mu

	index   atomic.Pointer[tableIndex]
	loading atomic.Bool // stays set if the table cannot be loaded
}

// tableIndex is the immutable part of a table that is in memory (direct_memory.go).
type tableIndex struct {
	indexBlocks *blockIndex
	deletions   deletedRanges

	parts      indexParts
	dataBlocks *blockIndex // nil without dataIndexPart
	filter     []byte      // the table's Bloom filter; nil without filterPart, or if the table has none
}

const tableOverhead = 512 // bytes of a directTable and its tableIndex, with their keys and path

var errNotDirect = errors.New("the table is not suited to direct lookups")

func (s *Store) newDirectTable(info *pebble.SSTableInfo) *directTable {
	t := &directTable{smallest: bytes.Clone(info.Smallest.UserKey), largest: bytes.Clone(info.Largest.UserKey),
		endsOpen: info.Largest.IsExclusiveSentinel()}
	t.file.path = s.options.FS.PathJoin(s.options.Dir, fmt.Sprintf("%06d.sst", uint64(info.FileNum)))
	t.loading.Store(info.Virtual) // a patch has excised a part of the file

	stats := &info.TableStats // zero until Pebble has loaded them
	t.dataIndexBytes.Store(int64(max(info.Size, stats.RawKeySize+stats.RawValueSize)/blockSize+1) * indexBytesPerBlock)
	t.filterBytes.Store(int64(stats.NumEntries) * filterBits / 8)
	return t
}

// bytes returns the memory that a table takes with this index. x may be nil.
func (x *tableIndex) bytes() int64 {
	if x == nil {
		return 0
	}
	return tableOverhead + x.indexBlocks.bytes() + x.deletions.bytes() + x.dataBlocks.bytes() + int64(cap(x.filter))
}

// only returns the index without the optional parts that are not in keep. x may be nil.
func (x *tableIndex) only(keep indexParts) *tableIndex {
	if x == nil {
		return nil
	}
	y := *x
	if y.parts &= keep; keep&dataIndexPart == 0 {
		y.dataBlocks = nil
	}
	if keep&filterPart == 0 {
		y.filter = nil
	}
	return &y
}

func (t *directTable) endsBefore(target []byte) bool {
	c := bytes.Compare(t.largest, target)
	return c < 0 || c == 0 && t.endsOpen
}

// beginsAfter reports whether all keys of the table are above those that begin with target.
func (t *directTable) beginsAfter(target []byte) bool {
	return bytes.Compare(t.smallest[:min(len(t.smallest), len(target))], target) > 0
}

// tableEntry is an entry of a table. The zero value stands for none.
type tableEntry struct {
	stored, raw []byte
	deleted     bool
}

// directResult is the outcome of a search in the index of a table.
type directResult uint8

const (
	undecided directResult = iota // the lookup is left to Pebble
	absent
	maybePresent
)

// blockCursor is the block of a table that a lookup reads next.
type blockCursor struct {
	run   int // the index in tableList.runs
	table *directTable
	// blocks is the index in memory that has the block. It is nil for a data block that an index block has named.
	blocks       *blockIndex
	block        int
	isIndexBlock bool
	ambiguous    bool // if all keys of the block are below the target, it may be in the next block
	lacksFilter  bool // the table's filter would be consulted if it were in memory
}

// location returns the place of the block, which must be in c.blocks.
func (c *blockCursor) location() location {
	at := location{valueFile: &c.table.file}
	at.offset, at.recordSize = c.blocks.extent(c.block)
	return at
}

// findBlock returns the first block to read for target, which is within the bounds of the table.
func (s *Store) findBlock(t *directTable, r *blockReader, target []byte) (c blockCursor, result directResult) {
	x := s.indexOf(t, r)
	if x == nil {
		return c, undecided
	}
	if x.deletions.contains(target) {
		return c, undecided
	}
	if x.filter != nil && !bloom.FilterPolicy(filterBits).MayContain(pebble.TableFilter, x.filter, target[:split(target)]) {
		return c, absent
	}
	c = blockCursor{table: t, blocks: x.dataBlocks, lacksFilter: x.parts&filterPart == 0 && !t.inLastLevel.Load()}
	if c.blocks == nil {
		c.blocks, c.isIndexBlock = x.indexBlocks, true
	}
	if c.block, c.ambiguous = c.blocks.search(target); c.block == len(c.blocks.blocks) {
		return c, absent
	}
	return c, maybePresent
}

// indexOf returns the index of a table, after loading the wanted parts that it lacks. It returns nil while another
// goroutine loads the table for the first time, and if the table cannot be loaded.
func (s *Store) indexOf(t *directTable, r *blockReader) *tableIndex {
	x, wanted := t.index.Load(), indexParts(t.wanted.Load())
	if x != nil && wanted&^x.parts == 0 || !t.loading.CompareAndSwap(false, true) {
		return x
	}
	loaded, err := s.loadIndex(t, r, wanted)
	if err == nil {
		x = loaded
		t.index.Store(x)
	}
	t.loading.Store(err != nil && !isShortage(err))
	return x
}

// blockReader has the buffers and the decoder for one block at a time.
type blockReader struct {
	stored, decompressed []byte
	decoder              colblk.DataBlockDecoder
	iter                 colblk.DataBlockIter
	indexIter            colblk.IndexIter
}

var blockReaders = sync.Pool{New: func() any {
	r := new(blockReader)
	r.iter.InitOnce(&keySchema, comparer, nil)
	return r
}}

// load prepares r.iter for a data block, which is given as it is stored. It reports whether the block is intact.
func (r *blockReader) load(stored []byte) bool {
	data, err := r.decodeCopy(stored)
	if err != nil {
		return false
	}
	r.decoder.Init(&keySchema, data)
	return r.iter.Init(&r.decoder, block.NoTransforms) == nil
}

// seek returns the newest version of the first key at or above target in a data block, which is given as it is stored. ok is
// false if the lookup is left to Pebble.
func (r *blockReader) seek(stored, target []byte) (e tableEntry, ok bool) {
	if !r.load(stored) {
		return e, false
	}
	kv := r.iter.SeekGE(target, 0)
	if kv == nil {
		return e, true
	}
	switch kv.K.Kind() {
	case pebble.InternalKeyKindSet, pebble.InternalKeyKindSetWithDelete:
		return tableEntry{stored: kv.K.UserKey, raw: kv.V.InPlaceValue()}, true
	case pebble.InternalKeyKindDelete:
		return tableEntry{stored: kv.K.UserKey, deleted: true}, true
	}
	return e, false
}

// seekIndex returns the first data block whose limit is at or above target in an index block, which is given as it is
// stored. limit is nil if there is none. ok is false if the lookup is left to Pebble.
func (r *blockReader) seekIndex(stored, target []byte) (h block.Handle, limit []byte, ok bool) {
	data, err := r.decodeCopy(stored)
	if err != nil || r.indexIter.Init(comparer, data, block.NoTransforms) != nil {
		return h, nil, false
	}
	if !r.indexIter.SeekGE(target) {
		return h, nil, true
	}
	found, err := r.indexIter.BlockHandleWithProperties()
	return found.Handle, r.indexIter.Separator(), err == nil
}

// decodeCopy verifies and decompresses a block that is given with its trailer.
func (r *blockReader) decodeCopy(stored []byte) ([]byte, error) {
	r.stored = append(r.stored[:0], stored...) // the decoders need aligned memory; this is free if stored is r.stored
	return r.decode(block.Handle{Length: uint64(len(stored)) - block.TrailerLen}, maxPooledBuffer)
}

// readBlock reads, verifies and decompresses a block of up to maxSize bytes into the buffers of r.
func (s *Store) readBlock(t *directTable, r *blockReader, h block.Handle, maxSize uint64) ([]byte, error) {
	if h.Length > maxSize {
		return nil, errNotDirect
	}
	r.stored = resize(r.stored, h.Length+block.TrailerLen)
	if err := s.readAt(&t.file, r.stored, h.Offset); err != nil {
		return nil, err
	}
	return r.decode(h, maxSize)
}

// blockChecksumOffset is added to the rotated CRC-32C of a table's block.
const blockChecksumOffset = 0xa282ead8

// decode verifies and decompresses the block in r.stored, to at most maxSize bytes.
func (r *blockReader) decode(h block.Handle, maxSize uint64) ([]byte, error) {
	// block.ValidateChecksum would spend milliseconds searching a damaged block for a flipped bit.
	if sum := crc32.Checksum(r.stored[:h.Length+1], castagnoli); bits.RotateLeft32(sum, -15)+blockChecksumOffset != binary.LittleEndian.Uint32(r.stored[h.Length+1:]) {
		return nil, errChecksum
	}
	data, codec := r.stored[:h.Length], block.CompressionIndicator(r.stored[h.Length])
	if codec == block.NoCompressionIndicator {
		return data, nil
	}
	size, err := block.DecompressedLen(codec, data)
	if err != nil || uint64(size) > maxSize {
		return nil, errors.Join(errNotDirect, err)
	}
	r.decompressed = resize(r.decompressed, uint64(size))
	return r.decompressed, block.DecompressInto(codec, data, r.decompressed)
}

// loadIndex reads the index of a table, with the given optional parts, and records the sizes of all parts.
func (s *Store) loadIndex(t *directTable, r *blockReader, parts indexParts) (*tableIndex, error) {
	x := &tableIndex{parts: dataIndexPart | filterPart}
	layout, err := readLayout(s, t, x)
	if err != nil {
		return nil, err
	}
	var indexBlocks, dataBlocks blockIndexBuilder
	for _, h := range layout.Index {
		limit, err := s.addDataBlocks(&dataBlocks, t, r, h)
		if err != nil {
			return nil, err
		}
		if limit == nil {
			continue
		}
		if indexBlocks.add(limit, uint32(h.Offset), uint32(blockEnd(h))); limit[0] >= kindDue {
			break // lookups do not reach the remaining blocks
		}
	}
	x.indexBlocks, x.dataBlocks = indexBlocks.finish(), dataBlocks.finish()
	var filterBytes int64
	for _, f := range layout.Filter {
		if f.Name != "fullfilter."+bloom.FilterPolicy(filterBits).Name() {
			continue
		}
		if filterBytes = int64(f.Length); parts&filterPart != 0 {
			if x.filter, err = s.readBlock(t, new(blockReader), f.Handle, math.MaxUint32); err != nil {
				return nil, err
			}
			filterBytes = int64(cap(x.filter))
		}
	}
	t.dataIndexBytes.Store(x.dataBlocks.bytes())
	t.filterBytes.Store(filterBytes)
	return x.only(parts), nil
}

// addDataBlocks adds the entries of an index block to b. It returns the last limit, which is valid until r is used again,
// or nil if there is no entry.
func (s *Store) addDataBlocks(b *blockIndexBuilder, t *directTable, r *blockReader, index block.Handle) (limit []byte, err error) {
	if blockEnd(index) > math.MaxUint32 { // the data blocks precede it
		return nil, errNotDirect
	}
	iter := &r.indexIter
	data, err := s.readBlock(t, r, index, maxPooledBuffer)
	if err == nil {
		err = iter.Init(comparer, data, block.NoTransforms)
	}
	if err != nil {
		return nil, err
	}
	for ok := iter.First(); ok; ok = iter.Next() {
		h, err := iter.BlockHandleWithProperties()
		if limit = iter.Separator(); err != nil || len(limit) == 0 {
			return nil, errors.Join(errNotDirect, err)
		}
		b.add(limit, uint32(h.Offset), uint32(blockEnd(h.Handle)))
	}
	return limit, nil
}

// readLayout returns the places of a table's blocks, and adds its range deletions to x.
func readLayout(s *Store, t *directTable, x *tableIndex) (layout *sstable.Layout, err error) {
	ctx := context.Background()
	file, err := s.options.FS.Open(t.file.path)
	if err != nil {
		return nil, err
	}
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	reader, err := sstable.NewReader(ctx, readable, sstable.ReaderOptions{Comparer: comparer, Merger: pebble.DefaultMerger, KeySchemas: sstable.MakeKeySchemas(&keySchema)})
	if err != nil {
		return nil, errors.Join(err, readable.Close())
	}
	defer func() { err = errors.Join(err, reader.Close()) }()
	if layout, err = reader.Layout(); err != nil {
		return nil, err
	}
	if !layout.Format.BlockColumnar() || len(layout.ValueBlock) > 0 || layout.BlobReferenceIndex.Length > 0 {
		return nil, errNotDirect
	}
	iter, err := reader.NewRawRangeDelIter(ctx, block.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil || iter == nil {
		return layout, err
	}
	defer iter.Close()
	span, err := iter.First()
	for ; span != nil && err == nil; span, err = iter.Next() {
		x.deletions.add(span.Start, span.End)
	}
	return layout, err
}
