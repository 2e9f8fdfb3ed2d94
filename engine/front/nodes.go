package front

import (
	"cmp"
	"encoding/binary"
	"iter"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// The nodes of large collections are ordinary entries in separate namespaces. A node's key is its slot followed by
// its hash, both big-endian, so that a slot's nodes are grouped by collection and have the same order as in the
// store.

// NodeKeySize is the length of a node's key in bytes.
const NodeKeySize = 2 + 8

// AppendNodeKey appends the key of a node to b.
func AppendNodeKey(b []byte, slot uint16, hash uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(b, slot), hash)
}

// isNodeKey reports whether key has the form of a node key. A client's key may have that form too.
func isNodeKey(key []byte) bool { return len(key) == NodeKeySize && nodeSlot(key) < Slots }

func nodeHash(key []byte) uint64 { return binary.BigEndian.Uint64(key[2:]) }

func nodeSlot(key []byte) uint16 { return binary.BigEndian.Uint16(key) }

// NodeHash returns the hash of a collection's node. Multiplying by an odd constant spreads the node IDs over the
// collection's range, so that segments split evenly.
func NodeHash(collection uint64, id uint32) uint64 {
	return collection<<value.NodeBits | uint64(id*0x9e3779b1)&(1<<value.NodeBits-1)
}

// Forget subtracts the n nodes of a deleted collection from a slot's count. FreeNodes frees their entries.
func (f *Front) Forget(sp *Space, slotNo uint16, n uint32) {
	sp.change(slotNo, sp.slotFor(slotNo), -int32(n))
}

// Outdate advances a slot's epoch, so that its fills in flight retry.
func (sp *Space) Outdate(slotNo uint16) { sp.slotFor(slotNo).epoch++ }

// FreeNodes drops about maxCount entries of a deleted collection without leaving tombstones, and reports whether more
// remain. Entries that a walk has yet to read are saved for it.
func (f *Front) FreeNodes(sp *Space, slotNo uint16, collection uint64, maxCount int) (more bool) {
	s := sp.slot(slotNo)
	if s == nil {
		return false
	}
	for from, to := collection<<value.NodeBits, (collection+1)<<value.NodeBits; ; {
		si, next := f.segmentAt(sp, s, from)
		if si < 0 {
			if next == 0 || next >= to {
				return false
			}
			from = next
			continue
		}
		if maxCount <= 0 {
			return true
		}
		maxCount -= 1 + f.emptySegment(sp, s, si, maxCount)
		if f.segments[si].n == 0 {
			f.removeSegment(sp, s, si)
		}
	}
}

// ResidentNodeBytes returns the total length of a collection's live nodes that have entries.
func (f *Front) ResidentNodeBytes(sp *Space, slotNo uint16, collection uint64) (size int64) {
	for r := range f.nodeRefs(sp, slotNo, collection) {
		size += int64(len(f.arena.item(r).Value))
	}
	return size
}

// HasRemovedNodes reports whether the store may still have nodes that were removed from a collection.
func (f *Front) HasRemovedNodes(sp *Space, slotNo uint16, collection uint64) bool {
	for r := range f.nodeRefs(sp, slotNo, collection) {
		if m := f.arena.meta(r); blockType(m) == blockTombstone && tagOf(m) != Clean {
			return true
		}
	}
	return false
}

// nodeRefs iterates over the entries of a collection.
func (f *Front) nodeRefs(sp *Space, slotNo uint16, collection uint64) iter.Seq[Ref] {
	return func(yield func(Ref) bool) {
		s := sp.slot(slotNo)
		for from, to := collection<<value.NodeBits, (collection+1)<<value.NodeBits; s != nil && from < to; {
			si, next := f.segmentAt(sp, s, from)
			if si < 0 {
				from = cmp.Or(next, to)
				continue
			}
			seg := &f.segments[si]
			for _, r := range f.refs(seg) {
				if !yield(r) {
					return
				}
			}
			from = seg.lo + 1<<seg.bits
		}
	}
}

// emptySegment drops up to maxCount entries of a segment and returns the number dropped.
func (f *Front) emptySegment(sp *Space, s *slot, si int32, maxCount int) (n int) {
	seg := &f.segments[si]
	for n < maxCount && seg.table != 0 {
		cells := f.cells(seg)
		i := len(cells) - 1
		for i >= 0 && cells[i] == 0 {
			i--
		}
		if i < 0 {
			break
		}
		r := cellRef(cells[i])
		key := f.arena.key(r)
		l := Loc{Space: sp, Slot: seg.slot, Hash: f.hash(sp, key), Key: key, slot: s, seg: si, cell: int32(i), ref: r}
		f.dropEntry(&l)
		n++
	}
	return n
}

// removeSegment removes a segment from its slot and frees its index. It does not release the segment's table.
func (f *Front) removeSegment(sp *Space, s *slot, si int32) {
	if s.seg >= 0 {
		s.seg = -1
	} else {
		list := sp.multi[-s.seg-2]
		for i, x := range list {
			if x == si {
				sp.multi[-s.seg-2] = append(list[:i], list[i+1:]...)
				break
			}
		}
	}
	f.releaseSegment(si)
}

// nodeSegmentBytes is the Go heap that a segment takes, with its index in a slot's list and the slices' spare capacity. Every
// collection with a resident node has a segment, so it counts for those of nodes.
const nodeSegmentBytes = 64

// evictEntry drops the clean entry at l. Once a quarter of the slot's collections have left the front, it removes their segments,
// which would otherwise take memory in proportion to the data on disk.
func (f *Front) evictEntry(l *Loc) {
	f.dropEntry(l)
	sp, s := l.Space, l.slot
	if !sp.nodes || f.segments[l.seg].n > 0 {
		return
	}
	s.emptied++
	if int(s.emptied) < min(len(sp.list(s))/4, math.MaxUint16) {
		return
	}
	s.emptied = 0
	released := func(si int32) bool {
		seg := &f.segments[si]
		unused := seg.table == 0 && seg.bits == value.NodeBits // firstSegment could not replace a part of a collection's range
		if unused {
			f.releaseSegment(si)
		}
		return unused
	}
	if s.seg < -1 {
		sp.multi[-s.seg-2] = slices.DeleteFunc(sp.list(s), released)
	} else if released(s.seg) {
		s.seg = -1
	}
}
