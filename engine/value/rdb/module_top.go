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

// topType is the number of lists of frequent items: "TopK-TYPE", version 0. Version 1 has a seed for the hashes too.
var (
	topType       = moduleNumber9("TopK-TYPE", 0)
	seededTopType = moduleNumber9("TopK-TYPE", 1)
)

// topSlot is the size of an item's fixed part in a heap: fingerprint, length (4 bytes each), 8 of a pointer, count, 4 of padding.
const topSlot = 24

func appendTop(dst []byte, source sketchSource) ([]byte, error) {
	t, err := topk.Open(source)
	if err != nil {
		return nil, err
	}
	dst = appendLength(dst, topType)
	for _, n := range []uint64{uint64(len(t.Heap)), uint64(t.Width), uint64(t.Depth)} {
		dst = appendLength(appendLength(dst, moduleNumber), n)
	}
	dst = binary.LittleEndian.AppendUint64(appendLength(dst, moduleDouble), math.Float64bits(t.Decay))
	from, to := t.CellsRange()
	dst = source.appendBytes(dst, from, to)
	heap := make([]byte, topSlot*len(t.Heap))
	for i, s := range t.Heap {
		b := heap[topSlot*i:]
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

// top reads a list of frequent items.
func (r *reader) top(number uint64) (Object, error) {
	in := parts{reader: r}
	k, width, depth, decay, cells, fixed := in.unsigned(), in.unsigned(), in.unsigned(), in.double(), in.text(), in.text()
	if in.err == nil && (k > topk.MostItems || width > math.MaxUint32 || depth > math.MaxUint32 || uint64(len(fixed)) != k*topSlot) {
		in.err = fmt.Errorf("%w: %d frequent items in %d bytes", ErrFormat, k, len(fixed))
	}
	var heap []topk.Slot
	for i := uint64(0); i < k && in.err == nil; i++ {
		b := fixed[i*topSlot:]
		s := topk.Slot{Print: binary.LittleEndian.Uint32(b), Count: binary.LittleEndian.Uint32(b[16:]), Item: in.text()}
		if in.err == nil && (len(s.Item) == 0 || s.Item[len(s.Item)-1] != 0) {
			in.err = fmt.Errorf("%w: a frequent item without an end", ErrFormat)
			break
		}
		s.Item = s.Item[:max(len(s.Item), 1)-1]
		heap = append(heap, s)
	}
	if number == seededTopType {
		if seed := in.unsigned(); in.err == nil && seed != 0 {
			in.err = fmt.Errorf("%w: frequent items with a seed of their own", ErrFormat)
		}
	}
	in.mark(moduleEnd)
	if in.err != nil {
		return Object{}, in.err
	}
	var whole bloom.Bytes
	if err := topk.Restore(&whole, uint32(width), uint32(depth), decay, cells, heap); err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return Object{Kind: value.Top, String: whole}, nil
}
