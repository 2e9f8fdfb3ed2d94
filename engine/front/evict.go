package front

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"
)

// evictHand is a clock hand that cycles over the segments and drops the clean entries that rank above a threshold.
// All segments share the threshold, because a segment's only entry may be the hottest of the front. The threshold is
// derived from a sample so that one cycle drops a fixed fraction of the entries, and is renewed several times per
// cycle.
type evictHand struct {
	next int
	idle int // segments visited since an entry was last chosen

	threshold uint32  // a recency word, because ranks change with the clock
	dropsAll  bool    // the sample had no clean entry, so there is no threshold
	tieShare  float64 // of the entries that rank the same as the threshold, the share that is dropped
	tieCredit float64
	validFor  int64 // entries that the hand may pass before the threshold is renewed

	sampleAt int // the segment that was sampled last
	sample   []rankedUse

	victims    Victims // used by Evict
	candidates []cell  // buffer of candidatesOf
}

type rankedUse struct{ rank, use uint32 }

const (
	sampleSize        = 128
	maxSampleEntries  = 1024      // that are examined for a sample, dirty and spilled ones included
	maxSampleSegments = 1 << 15   // likewise, empty ones included
	maxThresholdUses  = 4096      // entries
	sampleStride      = 1<<31 - 1 // between segments; a prime, so that all are visited
)

// emptySegments is the number of empty segments that cost as much to skip as one nonempty segment costs to examine.
const emptySegments = 64

// Evict drops clean entries of high rank until about want bytes are freed or it has examined the given number of
// segments, and returns the bytes freed. rank maps a recency word to a rank; if it is nil, Evict drops all clean
// tombstones and nothing else. Eviction is local to the replica and loses nothing, because a clean entry equals its
// stored form (E2). Spilled entries are left to Drain.
func (f *Front) Evict(want int64, segments int, rank func(use uint32) uint32) (freed int64) {
	for steps := segments * emptySegments; steps > 0 && freed < want && len(f.segments) > 0; {
		steps = f.choose(&f.hand.victims, want-freed, steps, rank)
		freed += f.DropVictims(&f.hand.victims, rank)
	}
	return freed
}

// Evictable reports whether Evict may find more to drop. It is false after a full cycle that found nothing. It needs the
// exclusive lock.
func (f *Front) Evictable() bool { return f.hand.idle <= len(f.segments) }

// Victims lists entries that have been chosen for eviction. The front may change before they are dropped. The zero value
// is an empty list.
type Victims struct {
	list     []victim
	bytes    int64
	prefetch uint64 // meaningless; keeps the compiler from eliminating loads
}

type victim struct {
	cell cell
	seg  int32
	use  uint32 // the recency word when the entry was chosen
}

// Len returns the number of entries.
func (v *Victims) Len() int { return len(v.list) }

// Reset empties the list.
func (v *Victims) Reset() { v.list, v.bytes = v.list[:0], 0 }

// ChooseVictims is the first half of Evict: it replaces v with the entries to drop, and prefetches the memory that dropping
// them writes to. The shared lock is sufficient, but calls must not be concurrent.
func (f *Front) ChooseVictims(v *Victims, want int64, segments int, rank func(use uint32) uint32) {
	f.choose(v, want, segments*emptySegments, rank)
}

// choose moves the hand by at most one cycle, and returns how many of the steps remain. A segment that is empty or known to be dirty
// costs one step.
func (f *Front) choose(v *Victims, want int64, steps int, rank func(use uint32) uint32) (stepsLeft int) {
	v.Reset()
	for visits := len(f.segments); visits > 0 && steps > 0 && v.bytes < want; visits-- {
		if f.hand.next >= len(f.segments) {
			f.hand.next = 0
		}
		f.hand.idle++
		if seg := &f.segments[f.hand.next]; seg.table == 0 || seg.allDirty == math.MaxUint32 {
			steps--
		} else {
			steps -= emptySegments
			f.chooseFrom(v, int32(f.hand.next), rank)
		}
		f.hand.next++
	}
	return steps
}

// chooseFrom adds the clean entries of a segment that rank above the threshold to v.
func (f *Front) chooseFrom(v *Victims, si int32, rank func(use uint32) uint32) {
	seg, h := &f.segments[si], &f.hand
	if !f.isEvictable(seg) {
		return
	}
	var limit uint32
	if rank != nil {
		if h.validFor <= 0 {
			f.renewThreshold(rank)
		}
		limit = rank(h.threshold)
	}
	cells := h.candidatesOf(seg, f.cells(seg))
	for _, c := range cells { // without branches on the loaded words, the cache misses overlap
		if r := cellRef(c); !f.arena.isSpilled(r) {
			v.prefetch += uint64(f.arena.meta(r))
		}
	}
	if rank != nil {
		h.validFor -= int64(len(cells))
	}
	sp := f.spaces[seg.space]
	seg.allDirty = math.MaxUint32
	for _, c := range slices.Backward(cells) {
		r := cellRef(c)
		if !f.arena.isSpilled(r) && tagOf(f.arena.meta(r)) != Clean {
			continue
		}
		seg.allDirty &^= partOf(cellFP(c))
		if f.arena.isSpilled(r) {
			continue
		}
		m, use := f.arena.meta(r), atomic.LoadUint32(f.arena.recency(r))
		if rank == nil && blockType(m) != blockTombstone || rank != nil && !h.drops(rank(use), limit) {
			continue
		}
		v.list = append(v.list, victim{cell: c, seg: si, use: use})
		v.bytes += int64(blockSize(f.arena.blockLen(r)))
		v.prefetch += f.prefetchColdRecords(&Loc{Space: sp, Slot: seg.slot, Hash: f.hash(sp, f.arena.key(r))})
		h.idle = 0
	}
}

// candidatesOf returns those of a segment's cells whose entries may be clean. The result is valid until the next call.
func (h *evictHand) candidatesOf(seg *segment, cells []cell) []cell {
	h.candidates = slices.Grow(h.candidates[:0], len(cells))
	list, n := h.candidates[:len(cells)], 0
	for _, c := range cells {
		list[n] = c // even if it is skipped, which saves a branch that cannot be predicted
		isUsed := int((c | -c) >> 63)
		n += isUsed &^ int(seg.allDirty>>partIndex(cellFP(c)))
	}
	return list[:n]
}

// prefetchColdRecords loads the cache lines that record the key at l once it is cold.
func (f *Front) prefetchColdRecords(l *Loc) uint64 {
	age, _ := f.ColdUseTime(l)
	use, _ := f.PastUse(l)
	return uint64(age+use+l.Space.Epoch(l.Slot)) + l.Space.prefetchFilter(l.Slot, l.Hash)
}

// PrefetchBlocks loads the blocks of the last n victims into the CPU's cache, for a caller that adds n entries right after
// dropping them. New entries of the same size often reuse those blocks. It needs the shared lock.
func (f *Front) PrefetchBlocks(v *Victims, n int) {
	const line, maxBytes = 64, 2 << 10
	for i := max(len(v.list)-n, 0); i < len(v.list); i++ {
		if l, ok := f.locateVictim(&v.list[i]); ok {
			block := f.arena.bytes(l.ref, min(f.arena.blockLen(l.ref), maxBytes))
			for at := len(block) - 1; at >= entryHeader; at -= line {
				v.prefetch += uint64(block[at])
			}
		}
	}
}

// DropVictims is the second half of Evict: it drops those entries of v that are still clean and have not been used since
// they were chosen, and returns the bytes freed.
func (f *Front) DropVictims(v *Victims, rank func(use uint32) uint32) (freed int64) {
	before := f.Live()
	for i := range v.list {
		l, ok := f.locateVictim(&v.list[i])
		if !ok {
			continue
		}
		m, use := f.arena.meta(l.ref), *f.arena.recency(l.ref)
		if tagOf(m) != Clean || use != v.list[i].use || rank == nil && blockType(m) != blockTombstone {
			continue
		}
		l.Key = f.arena.key(l.ref)
		l.Hash, l.slot = f.hash(l.Space, l.Key), l.Space.slotFor(l.Slot)
		if blockType(m) == blockEntry {
			f.noteLeaving(&l, rank)
		}
		f.evictEntry(&l)
	}
	v.Reset()
	return before - f.Live()
}

// locateVictim returns the location, without key and hash, of the entry that the victim's cell refers to now. ok is false
// if the segment no longer has that cell.
func (f *Front) locateVictim(x *victim) (l Loc, ok bool) {
	if int(x.seg) >= len(f.segments) || !f.isEvictable(&f.segments[x.seg]) {
		return l, false
	}
	seg := &f.segments[x.seg]
	cells := f.cells(seg)
	for i := home(cellFP(x.cell), seg.homes); i < len(cells) && cells[i] != 0 && cellFP(cells[i]) <= cellFP(x.cell); i++ {
		if cells[i] == x.cell {
			return Loc{Space: f.spaces[seg.space], Slot: seg.slot, seg: x.seg, cell: int32(i), ref: cellRef(x.cell)}, true
		}
	}
	return l, false
}

func (f *Front) isEvictable(seg *segment) bool {
	return seg.table != 0 && f.spaces[seg.space] != nil && !f.spaces[seg.space].dead && !f.pins.Protects(seg.slot)
}

// drops reports whether an entry of the given rank is dropped. limit is the rank of the threshold.
func (h *evictHand) drops(rank, limit uint32) bool {
	if h.dropsAll || rank != limit {
		return h.dropsAll || rank > limit
	}
	h.tieCredit += h.tieShare
	if h.tieCredit < 1 {
		return false
	}
	h.tieCredit--
	return true
}

// droppedPart returns n such that a cycle drops 1/n of the clean entries. If many entries are dirty, writes displace most of the clean
// ones before the next checkpoint anyway, and a cycle costs as much for fewer of them.
func (f *Front) droppedPart() int {
	if 3*f.DirtyKeys() > f.entries {
		return 2
	}
	return 4
}

// renewThreshold sets the threshold from a new sample.
func (f *Front) renewThreshold(rank func(use uint32) uint32) {
	h := &f.hand
	f.sampleClean(rank)
	droppedPart := f.droppedPart()
	h.validFor = min(f.entries/int64(droppedPart)+1, maxThresholdUses)
	if h.dropsAll = len(h.sample) == 0; h.dropsAll {
		return
	}
	slices.SortFunc(h.sample, func(a, b rankedUse) int { return cmp.Compare(b.rank, a.rank) })
	want := len(h.sample)/droppedPart + 1
	last := h.sample[want-1]
	above, ties := 0, 0
	for _, s := range h.sample {
		if s.rank > last.rank {
			above++
		} else if s.rank == last.rank {
			ties++
		}
	}
	h.threshold, h.tieShare = last.use, float64(want-above)/float64(ties)
}

// sampleClean samples the clean entries of the whole front: about two of each segment that it visits.
func (f *Front) sampleClean(rank func(use uint32) uint32) {
	h := &f.hand
	h.sample = h.sample[:0]
	every := max(int(f.entries)/max(len(f.segments)-len(f.unused), sampleSize)/2, 1)
	passed, examined := 0, 0
	for range min(len(f.segments), maxSampleSegments) {
		h.sampleAt = (h.sampleAt + sampleStride) % len(f.segments)
		seg := &f.segments[h.sampleAt]
		if !f.isEvictable(seg) {
			continue
		}
		for _, c := range f.cells(seg) {
			if c == 0 {
				continue
			}
			passed++
			if passed%every != 0 {
				continue
			}
			examined++
			if seg.allDirty&partOf(cellFP(c)) != 0 {
				continue
			}
			if r := cellRef(c); !f.arena.isSpilled(r) && tagOf(f.arena.meta(r)) == Clean {
				use := atomic.LoadUint32(f.arena.recency(r))
				h.sample = append(h.sample, rankedUse{rank(use), use})
			}
		}
		if len(h.sample) >= sampleSize || examined >= maxSampleEntries {
			return
		}
	}
}

// Free frees about maxCount entries of dropped namespaces, and as many old versions of views that have ended. It reports whether more
// can be freed now.
func (f *Front) Free(maxCount int) (more bool) {
	more = f.sweepVersions(maxCount)
	return f.freeDroppedSpaces(maxCount) || more
}

func (f *Front) freeDroppedSpaces(maxCount int) (more bool) {
	for i, sp := range f.droppedSpaces {
		if f.spaceInUse(sp) {
			continue
		}
		if f.freeSome(sp, maxCount) {
			return true
		}
		f.droppedSpaces = slices.Delete(f.droppedSpaces, i, i+1)
		f.freed += sp.keys()
		f.spaces[sp.index] = nil
		f.vacant = append(f.vacant, sp.index)
		return slices.ContainsFunc(f.droppedSpaces, func(sp *Space) bool { return !f.spaceInUse(sp) })
	}
	return false
}

// spaceInUse reports whether a walk may still read a dropped namespace.
func (f *Front) spaceInUse(sp *Space) bool {
	reads := func(w *Walk) bool { return w != nil && !w.settling && w.covers(sp) }
	return reads(f.checkpoint) || slices.ContainsFunc(f.views, reads)
}

// freeSome frees about maxCount entries of a dropped namespace, and reports whether it stopped before the end.
func (f *Front) freeSome(sp *Space, maxCount int) bool {
	for ; sp.freeCursor < Slots; sp.freeCursor++ {
		if maxCount <= 0 {
			return true
		}
		if sp.freeCursor = int(sp.nextAllocatedSlot(uint16(sp.freeCursor))); sp.freeCursor == Slots {
			break
		}
		s := sp.slot(uint16(sp.freeCursor))
		if s.seg == -1 {
			continue
		}
		list := sp.list(s)
		for len(list) > 0 && maxCount > 0 {
			si := list[len(list)-1]
			list = list[:len(list)-1]
			maxCount -= int(f.segments[si].n)
			f.freeSegment(si)
		}
		if len(list) > 0 {
			sp.multi[-s.seg-2] = list
			return true
		}
		s.seg = -1
	}
	return false
}

func (f *Front) freeSegment(si int32) {
	f.pins.checkNotInForce()
	f.moves++
	seg := &f.segments[si]
	if seg.table != 0 {
		for _, c := range f.cells(seg) {
			if c == 0 {
				continue
			}
			r := cellRef(c)
			n, m := f.arena.blockLen(r), f.arena.meta(r)
			f.count(n, tagOf(m), -1)
			f.countTombstone(blockType(m) == blockTombstone, n, -1)
			f.arena.release(r)
			f.entries--
		}
		f.arena.release(seg.table)
	}
	f.releaseSegment(si)
}

// Clear drops every namespace and immediately frees those that no view needs. Later calls to Free release the rest.
// No checkpoint may be in progress.
func (f *Front) Clear() {
	f.ResetColdIdle()
	f.superseded = nil // the stored keys have these deadlines again
	for _, sp := range f.spaces {
		if sp != nil && !sp.dead && !sp.nodes {
			f.DropSpace(sp)
		}
	}
	for f.Free(1 << 62) {
	}
	if len(f.droppedSpaces) == 0 {
		f.spaces, f.vacant, f.segments, f.unused = nil, nil, nil, nil
	}
}
