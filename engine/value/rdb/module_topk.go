package rdb

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/topk"
)

// The module IDs of top-k sketches. Version 1 adds a hash seed.
var (
	topKType       = makeModuleID("TopK-TYPE", 0)
	seededTopKType = makeModuleID("TopK-TYPE", 1)
)

// topKSlotSize is the size of a heap slot as RedisBloom stores it: fingerprint (4), item length (4), a pointer (8), count (4) and
// padding (4).
const topKSlotSize = 24

// appendTopK appends the top-k sketch in source as a module value.
func appendTopK(dst []byte, source sketchSource) ([]byte, error) {
	t, err := topk.Open(source)
	if err != nil {
		return nil, err
	}
	dst = appendLength(dst, topKType)
	for _, n := range []uint64{uint64(len(t.Heap)), uint64(t.Width), uint64(t.Depth)} {
		dst = appendLength(appendLength(dst, moduleUnsigned), n)
	}
	dst = binary.LittleEndian.AppendUint64(appendLength(dst, moduleDouble), math.Float64bits(t.Decay))
	from, to := t.CellsRange()
	dst = source.appendBytes(dst, from, to)
	heap := make([]byte, topKSlotSize*len(t.Heap))
	for i, s := range t.Heap {
		b := heap[topKSlotSize*i:]
		binary.LittleEndian.PutUint32(b, s.Print)
		binary.LittleEndian.PutUint32(b[4:], uint32(len(s.Item)))
		binary.LittleEndian.PutUint32(b[16:], s.Count)
	}
	dst = appendString(appendLength(dst, moduleString), heap)
	for _, s := range t.Heap {
		dst = appendString(appendLength(dst, moduleString), append(bytes.Clone(s.Item), 0))
	}
	return appendLength(dst, moduleEnd), nil
}

// readTopK reads the fields of a top-k sketch. It rejects a nonzero seed.
func (r *reader) readTopK(moduleID uint64) (Object, error) {
	in := moduleReader{reader: r}
	k, width, depth, decay, cells, fixed := in.readUnsigned(), in.readUnsigned(), in.readUnsigned(), in.readDouble(), in.readText(), in.readText()
	if in.err == nil && (k > topk.MostItems || width > math.MaxUint32 || depth > math.MaxUint32 || uint64(len(fixed)) != k*topKSlotSize) {
		in.err = fmt.Errorf("%w: an invalid top-k sketch with %d items and a heap of %d bytes", ErrFormat, k, len(fixed))
	}
	var heap []topk.Slot
	for i := uint64(0); i < k && in.err == nil; i++ {
		b := fixed[i*topKSlotSize:]
		s := topk.Slot{Print: binary.LittleEndian.Uint32(b), Count: binary.LittleEndian.Uint32(b[16:]), Item: in.readText()}
		if in.err == nil && (len(s.Item) == 0 || s.Item[len(s.Item)-1] != 0) {
			in.err = fmt.Errorf("%w: a top-k item has no terminating zero byte", ErrFormat)
			break
		}
		s.Item = s.Item[:max(len(s.Item), 1)-1]
		heap = append(heap, s)
	}
	if moduleID == seededTopKType {
		if seed := in.readUnsigned(); in.err == nil && seed != 0 {
			in.err = fmt.Errorf("%w: a top-k sketch with a custom seed is not supported", ErrFormat)
		}
	}
	in.expectTag(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	var buf bloom.Bytes
	if err := topk.Restore(&buf, uint32(width), uint32(depth), decay, cells, heap); err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return Object{Kind: value.Top, String: buf}, nil
}
