package front

import "sync/atomic"

// Sampled is a live entry found by SampleFrom. Key aliases the arena.
type Sampled struct {
	Key []byte
	Item
	Use   uint32 // recency word
	Bytes int64  // memory used, including the entry's share of the table
}

// Place is a sampling cursor within a namespace. It remains usable after the front changes, as an arbitrary starting
// point.
type Place struct {
	slot uint16
	seg  int // among the slot's segments
	cell int
}

// RandomPlace derives a cursor from two random numbers. Slots are weighted by their live keys in the front and the
// store, so every key is about equally likely to follow the cursor.
func (f *Front) RandomPlace(sp *Space, key, cell uint64) Place {
	if sp.live == 0 {
		return Place{}
	}
	slotNo, _ := sp.SlotAt(int64(key % uint64(sp.live)))
	s := sp.slot(slotNo)
	p := Place{slot: slotNo}
	if s.seg == -1 {
		return p
	}
	list := sp.list(s)
	p.seg = int(cell >> 32 % uint64(len(list)))
	if n := f.segments[list[p.seg]].homes; n > 0 {
		p.cell = int(uint32(cell) % uint32(n))
	}
	return p
}

// sampling holds the remaining budgets, the filter and the callback of a SampleFrom call.
type sampling struct {
	want, maxExamined int
	timed             bool
	visit             func(Sampled)
}

// SampleFrom calls visit for live entries starting at the cursor at; if timed is set, only for entries with a TTL. It
// stops after visiting want entries, examining maxExamined entries, or wrapping around the namespace, and returns the
// cursor at which it stopped. The argument of visit is valid only during the call. The shared lock is sufficient.
func (f *Front) SampleFrom(sp *Space, at Place, want, maxExamined int, timed bool, visit func(Sampled)) (to Place) {
	w := sampling{want, maxExamined, timed, visit}
	start := at
	for passed := 0; passed <= Slots; {
		page := at.slot / pageSlots
		if sp.sums[page] == 0 { // the page has no live keys
			n := pageSlots - int(at.slot%pageSlots)
			passed += n
			at = Place{slot: uint16((int(at.slot) + n) % Slots)}
			continue
		}
		end := Place{slot: at.slot, seg: 1 << 30}
		if passed == Slots {
			end = start
		}
		if s := sp.slot(at.slot); s.seg != -1 {
			if at = f.sampleSlot(sp.list(s), at, end, &w); w.want == 0 || w.maxExamined == 0 {
				return at
			}
		}
		passed++
		at = Place{slot: (at.slot + 1) % Slots}
	}
	return start
}

// sampleSlot samples a slot's segments from at up to end, and returns the cursor at which it stopped.
func (f *Front) sampleSlot(list []int32, at, end Place, w *sampling) Place {
	for ; at.seg < len(list) && at.seg <= end.seg; at.seg, at.cell = at.seg+1, 0 {
		seg := &f.segments[list[at.seg]]
		if seg.table == 0 {
			continue
		}
		cells := f.cells(seg)
		for ; at.cell < len(cells); at.cell++ {
			if at.seg == end.seg && at.cell >= end.cell {
				return at
			}
			if c := cells[at.cell]; c != 0 && f.sampleEntry(cellRef(c), w) {
				at.cell++
				return at
			}
		}
	}
	return at
}

// sampleEntry examines one entry, and reports whether a budget is now exhausted.
func (f *Front) sampleEntry(r Ref, w *sampling) (last bool) {
	m := f.arena.meta(r)
	w.maxExamined--
	if blockType(m) == blockEntry && (!w.timed || m&expireBit != 0) {
		w.want--
		w.visit(Sampled{
			Key: f.arena.key(r), Use: atomic.LoadUint32(f.arena.recency(r)), Item: f.arena.item(r),
			Bytes: int64(blockSize(f.arena.blockLen(r))) + cellShare,
		})
	}
	return w.want == 0 || w.maxExamined == 0
}

// countTombstone adds (sign 1) or subtracts (sign -1) an entry of n bytes in the tombstone total, if the entry is a
// tombstone.
func (f *Front) countTombstone(is bool, n int, sign int64) {
	if is {
		f.tombstones += sign * int64(blockSize(n))
	}
}

// Returning returns the bytes that will be freed without eviction: tombstones, which the next checkpoint drops, and
// old versions saved for walks, which are freed when the walks end.
func (f *Front) Returning() int64 { return f.tombstones + f.residentVersionBytes() }

// Live returns the total size of the allocated blocks, and of the segments of nodes, in bytes. Like Returning and Spilled, it
// excludes the old versions in the spill file, which neither eviction nor a checkpoint can free.
func (f *Front) Live() int64 {
	return f.arena.live - f.arena.spill.versionBytes.Load() + f.nodeSegments*nodeSegmentBytes
}

// Doomed reports whether any dropped namespace has yet to be freed.
func (f *Front) Doomed() bool { return len(f.droppedSpaces) > 0 }
