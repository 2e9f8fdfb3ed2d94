package topk

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"
)

// packedHeap is a heap in its stored form. A Top from OpenHeader uses it instead of Heap: most items of a stream are
// rare and need only the lowest count, and the others need a search but no decoding. The results and the stored bytes are
// the same.
type packedHeap struct {
	bytes              []byte
	starts             []int32 // the offset of each slot, followed by len(bytes)
	dirtyFrom, dirtyTo int     // the range of bytes that differs from the store
}

var packedHeaps = sync.Pool{New: func() any { return new(packedHeap) }}

// maxPooledBytes is the size of the largest heap whose buffer is reused.
const maxPooledBytes = 4 << 20

// loadPacked returns the heap, and reads it on first use.
func (t *Top) loadPacked() (*packedHeap, error) {
	if t.packed != nil {
		return t.packed, nil
	}
	h, _ := packedHeaps.Get().(*packedHeap)
	b := append(h.bytes[:0], t.store.Part(t.heapOffset(), t.heapOffset()+t.heapBytes)...)
	starts, at := slices.Grow(h.starts[:0], t.k+1)[:t.k+1], 0
	for i := range t.k {
		if at > len(b)-slotSize {
			return nil, errMalformed
		}
		starts[i] = int32(at)
		at += slotSize + int(binary.LittleEndian.Uint32(b[at+8:]))
	}
	if at != len(b) {
		return nil, errMalformed
	}
	starts[t.k] = int32(at)
	*h = packedHeap{bytes: b, starts: starts, dirtyFrom: len(b)}
	t.packed = h
	return h, nil
}

// Close releases the buffers of a Top for reuse. Changes that were not saved are lost.
func (t *Top) Close() {
	if t.packed != nil && cap(t.packed.bytes) <= maxPooledBytes {
		packedHeaps.Put(t.packed)
	}
	t.packed = nil
}

func (h *packedHeap) count(i int) uint32 { return binary.LittleEndian.Uint32(h.bytes[h.starts[i]+4:]) }

// slot returns slot i. Its Item is valid until the heap changes.
func (h *packedHeap) slot(i int) Slot {
	b := h.bytes[h.starts[i]:h.starts[i+1]]
	return Slot{Print: binary.LittleEndian.Uint32(b), Count: binary.LittleEndian.Uint32(b[4:]), Item: b[slotSize:]}
}

// find returns the index of an item, or -1. It searches all bytes for the fingerprint, which is faster than visiting the
// slots.
func (h *packedHeap) find(item []byte, fp uint32) int {
	var pattern [4]byte
	binary.LittleEndian.PutUint32(pattern[:], fp)
	for from := 0; ; {
		n := bytes.Index(h.bytes[from:], pattern[:])
		if n < 0 {
			return -1
		}
		i, isStart := slices.BinarySearch(h.starts, int32(from+n))
		if isStart {
			if s := h.slot(i); !s.isEmpty() && bytes.Equal(s.Item, item) {
				return i
			}
			i++
		}
		from = int(h.starts[i])
	}
}

// promote is Top.promote for a packed heap.
func (h *packedHeap) promote(s Slot) (expelled []byte) {
	at := h.find(s.Item, s.Print)
	if at >= 0 && h.count(at) == s.Count {
		return nil
	}
	if at < 0 {
		at = 0
		if first := h.slot(0); !first.isEmpty() {
			expelled = append([]byte{}, first.Item...)
		}
	}
	for from, k := at, len(h.starts)-1; ; { // the same steps as in Top.siftDown
		child := 2*at + 1
		if child+1 < k && h.count(child) > h.count(child+1) {
			child++
		}
		if child >= k || h.count(child) > s.Count || h.count(child) == s.Count && at != from {
			h.set(at, s)
			return expelled
		}
		moved := h.slot(child)
		moved.Item = bytes.Clone(moved.Item)
		h.set(at, moved)
		at = child
	}
}

// set replaces slot i, and moves the later slots if its length changes. s.Item must not alias the heap.
func (h *packedHeap) set(i int, s Slot) {
	from, oldEnd := int(h.starts[i]), int(h.starts[i+1])
	end := from + slotSize + len(s.Item)
	h.dirtyFrom, h.dirtyTo = min(h.dirtyFrom, from), max(h.dirtyTo, end)
	if growth := end - oldEnd; growth != 0 {
		size := len(h.bytes)
		h.bytes = slices.Grow(h.bytes, max(growth, 0))
		copy(h.bytes[end:size+growth], h.bytes[oldEnd:size])
		h.bytes, h.dirtyTo = h.bytes[:size+growth], size+growth
		for j := range h.starts[i+1:] {
			h.starts[i+1+j] += int32(growth)
		}
	}
	b := h.bytes[from:end]
	binary.LittleEndian.PutUint32(b, s.Print)
	binary.LittleEndian.PutUint32(b[4:], s.Count)
	binary.LittleEndian.PutUint32(b[8:], uint32(len(s.Item)))
	copy(b[slotSize:], s.Item)
}

// savePacked writes the changed part of the packed heap, and its length.
func (t *Top) savePacked() {
	if h := t.packed; h.dirtyFrom < h.dirtyTo {
		t.store.Write(t.heapOffset()+h.dirtyFrom, h.bytes[h.dirtyFrom:h.dirtyTo])
		t.store.Write(heapBytesOffset, binary.LittleEndian.AppendUint64(nil, uint64(len(h.bytes))))
		h.dirtyFrom, h.dirtyTo = len(h.bytes), 0
	}
}
