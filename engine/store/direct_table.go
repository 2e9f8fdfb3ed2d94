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
	"slices"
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
	wantsFilter       bool

	index   atomic.Pointer[tableIndex]
	loading atomic.Bool // stays set: a table that cannot be loaded is left to Pebble
}

// tableIndex locates the data blocks of a table. The limit of a block is a key that is at or above all of the block's keys, and
// below those of the next block. The index keeps the two parts of each limit that splitLimit returns.
type tableIndex struct {
	slots     []uint64 // the distinct first parts
	starts    []uint32 // for each of slots, the first block whose limit has it; then the number of blocks
	limits    []uint64 // the second part for each block
	offsets   []uint32 // of each block, and of the end of the last one
	filter    []byte   // the table's Bloom filter, or nil
	deletions []Range
}

const (
	bytesPerSlot    = 8 + 4
	bytesPerBlock   = 8 + 4
	maxDirectRanges = 64 // range deletions in a table; further ones are joined with the last
)

var errNotDirect = errors.New("the table is not suited to direct lookups")

func (s *Store) newDirectTable(info *pebble.SSTableInfo, wantsFilter bool) *directTable {
	t := &directTable{smallest: bytes.Clone(info.Smallest.UserKey), largest: bytes.Clone(info.Largest.UserKey),
		endsOpen: info.Largest.IsExclusiveSentinel(), wantsFilter: wantsFilter}
	t.file.path = s.options.FS.PathJoin(s.options.Dir, fmt.Sprintf("%06d.sst", uint64(info.FileNum)))
	t.loading.Store(info.Virtual) // a patch has excised a part of the file
	return t
}

// estimateIndexBytes returns about how much memory the index of a table takes, if half of its bytes are saved by compression.
func estimateIndexBytes(info *pebble.SSTableInfo, withFilter bool) int64 {
	size := int64(info.Size) * 2 / blockSize * bytesPerBlock
	if withFilter {
		size += int64(info.TableStats.NumEntries) * filterBits / 8
	}
	return size
}

func (t *directTable) indexBytes() int64 {
	x := t.index.Load()
	if x == nil {
		return 0
	}
	return int64(len(x.limits)*bytesPerBlock + len(x.slots)*bytesPerSlot + len(x.filter))
}

func (t *directTable) endsBefore(target []byte) bool {
	c := bytes.Compare(t.largest, target)
	return c < 0 || c == 0 && t.endsOpen
}

// beginsAfter reports whether all keys of the table are above those that begin with target.
func (t *directTable) beginsAfter(target []byte) bool {
	return bytes.Compare(t.smallest[:min(len(t.smallest), len(target))], target) > 0
}

// splitLimit returns the kind, namespace and slot of a stored key, and the 8 bytes that follow them.
func splitLimit(key []byte) (slot, rest uint64) {
	var b [16]byte
	copy(b[8-slotSize:], key)
	return binary.BigEndian.Uint64(b[:]), binary.BigEndian.Uint64(b[8:])
}

// addBlock appends a block, given its limit and the offset of its end.
func (x *tableIndex) addBlock(limit []byte, end uint32) {
	slot, rest := splitLimit(limit)
	if n := len(x.slots); n == 0 || x.slots[n-1] != slot {
		x.slots, x.starts = append(x.slots, slot), append(x.starts, 0)
	}
	x.limits, x.offsets = append(x.limits, rest), append(x.offsets, end)
	x.starts[len(x.slots)] = uint32(len(x.limits))
}

// search returns the first block whose limit is at or above target. ambiguous reports whether the kept parts of that
// limit equal those of target, which may then be in a later block.
func (x *tableIndex) search(target []byte) (block int, ambiguous bool) {
	slot, rest := splitLimit(target)
	i, found := slices.BinarySearch(x.slots, slot)
	if found {
		block, ambiguous = slices.BinarySearch(x.limits[x.starts[i]:x.starts[i+1]], rest)
	}
	return int(x.starts[i]) + block, ambiguous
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

// findBlock returns the data block that has target, if the table has it. target is within the bounds of the table.
func (s *Store) findBlock(t *directTable, r *blockReader, target []byte) (at location, result directResult) {
	x := t.index.Load()
	if x == nil {
		if !t.loading.CompareAndSwap(false, true) {
			return at, undecided
		}
		var err error
		if x, err = s.loadIndex(t, r); err != nil {
			t.loading.Store(!isShortage(err))
			return at, undecided
		}
		t.index.Store(x)
	}
	for _, d := range x.deletions {
		if bytes.Compare(d.from, target) <= 0 && bytes.Compare(target, d.to) < 0 {
			return at, undecided
		}
	}
	if x.filter != nil && !bloom.FilterPolicy(filterBits).MayContain(pebble.TableFilter, x.filter, target[:split(target)]) {
		return at, absent
	}
	i, ambiguous := x.search(target)
	if i == len(x.limits) {
		return at, absent
	}
	at.valueFile, at.offset, at.recordSize = &t.file, uint64(x.offsets[i]), uint64(x.offsets[i+1]-x.offsets[i])
	if ambiguous || at.recordSize > maxPooledBuffer {
		return at, undecided
	}
	return at, maybePresent
}

// blockReader has the buffers and the decoder for one block at a time.
type blockReader struct {
	stored, decompressed []byte
	decoder              colblk.DataBlockDecoder
	iter                 colblk.DataBlockIter
}

var blockReaders = sync.Pool{New: func() any {
	r := new(blockReader)
	r.iter.InitOnce(&keySchema, comparer, nil)
	return r
}}

// seek returns the newest version of the first key at or above target in a data block, which is given as it is stored. ok is
// false if the lookup is left to Pebble.
func (r *blockReader) seek(stored, target []byte) (e tableEntry, ok bool) {
	r.stored = append(r.stored[:0], stored...) // the decoder needs aligned memory; this is free if stored is r.stored
	data, err := r.decode(block.Handle{Length: uint64(len(stored)) - block.TrailerLen}, maxPooledBuffer)
	if err != nil {
		return e, false
	}
	r.decoder.Init(&keySchema, data)
	if r.iter.Init(&r.decoder, block.NoTransforms) != nil {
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

// loadIndex reads the index of a table.
func (s *Store) loadIndex(t *directTable, r *blockReader) (x *tableIndex, err error) {
	x = &tableIndex{starts: []uint32{0}}
	layout, err := s.readLayout(t, x)
	if err != nil {
		return nil, err
	}
	x.limits, x.offsets = make([]uint64, 0, len(layout.Data)), append(make([]uint32, 0, len(layout.Data)+1), 0)
	var iter colblk.IndexIter
	for _, h := range layout.Index {
		data, err := s.readBlock(t, r, h, maxPooledBuffer)
		if err == nil {
			err = iter.Init(comparer, data, block.NoTransforms)
		}
		if err != nil {
			return nil, err
		}
		for ok := iter.First(); ok; ok = iter.Next() {
			h, err := iter.BlockHandleWithProperties()
			end := h.Offset + h.Length + block.TrailerLen
			if err != nil || h.Offset != uint64(x.offsets[len(x.limits)]) || end > math.MaxUint32 {
				return nil, errors.Join(errNotDirect, err)
			}
			x.addBlock(iter.Separator(), uint32(end))
		}
	}
	for _, f := range layout.Filter {
		if t.wantsFilter && f.Name == "fullfilter."+bloom.FilterPolicy(filterBits).Name() {
			if x.filter, err = s.readBlock(t, new(blockReader), f.Handle, math.MaxUint32); err != nil {
				return nil, err
			}
		}
	}
	return x, nil
}

// readLayout returns the places of a table's blocks, and adds its range deletions to x.
func (s *Store) readLayout(t *directTable, x *tableIndex) (layout *sstable.Layout, err error) {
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
		if len(x.deletions) < maxDirectRanges {
			x.deletions = append(x.deletions, Range{from: bytes.Clone(span.Start)})
		}
		last := &x.deletions[len(x.deletions)-1]
		last.to = append(last.to[:0], span.End...)
	}
	return layout, err
}
