package front

import (
	"cmp"
	"slices"
)

// evictHand is a clock hand that cycles over the segments and drops the clean entries that rank above a threshold.
// All segments share the threshold, because a segment's only entry may be the hottest of the front. The threshold is
// derived from a sample so that one cycle drops a fixed fraction of the entries, and is renewed several times per
// cycle.
type evictHand struct {
	next int
	idle int // segments visited since an entry was last dropped

	threshold uint32  // a recency word, because ranks change with the clock
	dropsAll  bool    // the sample had no clean entry, so there is no threshold
	tieShare  float64 // of the entries that rank the same as the threshold, the share that is dropped
	tieCredit float64
	validFor  int64 // entries that the hand may pass before the threshold is renewed

	sampleAt int // the segment that was sampled last
	sample   []rankedUse
}

type rankedUse struct{ rank, use uint32 }

const (
	droppedPart       = 4 // a cycle drops 1/droppedPart of the clean entries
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
	before := f.arena.live
	for steps := segments * emptySegments; steps > 0 && before-f.arena.live < want && len(f.segments) > 0; {
		if f.hand.next >= len(f.segments) {
			f.hand.next = 0
		}
		if f.segments[f.hand.next].table == 0 {
			steps--
			f.hand.idle++
		} else {
			steps -= emptySegments
			entries := f.entries
			f.evictFrom(int32(f.hand.next), rank)
			if f.hand.idle++; f.entries < entries {
				f.hand.idle = 0
			}
		}
		f.hand.next++
	}
	return before - f.arena.live
}

// Evictable reports whether Evict may find more to drop. It is false after a full cycle that dropped nothing.
func (f *Front) Evictable() bool { return f.hand.idle <= len(f.segments) }

// evictFrom drops the clean entries of a segment that rank above the threshold.
func (f *Front) evictFrom(si int32, rank func(use uint32) uint32) {
	seg, h := &f.segments[si], &f.hand
	if !f.isEvictable(seg) {
		return
	}
	var limit uint32
	if rank != nil {
		if h.validFor <= 0 {
			f.renewThreshold(rank)
		}
		h.validFor -= int64(seg.n)
		limit = rank(h.threshold)
	}
	sp := f.spaces[seg.space]
	for i := cellsOf(seg.homes) - 1; i >= 0; i-- {
		if seg.table == 0 || i >= cellsOf(seg.homes) {
			return // the table shrank; the next cycle handles the remaining cells
		}
		c := f.cells(seg)[i]
		if c == 0 || f.arena.isSpilled(cellRef(c)) {
			continue
		}
		r := cellRef(c)
		m, use := f.arena.meta(r), *f.arena.recency(r)
		if tagOf(m) != Clean || rank == nil && blockType(m) != blockTombstone || rank != nil && !h.drops(rank(use), limit) {
			continue
		}
		key := f.arena.key(r)
		l := Loc{Space: sp, Slot: seg.slot, Hash: f.hash(sp, key), Key: key, slot: sp.slotFor(seg.slot), seg: si, cell: int32(i), ref: r}
		if blockType(m) == blockEntry {
			f.markCold(&l)
			f.ages.add(&l)
			f.history.add(&l, use, rank)
		}
		f.dropEntry(&l)
	}
}

func (f *Front) isEvictable(seg *segment) bool {
	return seg.table != 0 && f.spaces[seg.space] != nil && !f.spaces[seg.space].dead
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

// renewThreshold sets the threshold from a new sample.
func (f *Front) renewThreshold(rank func(use uint32) uint32) {
	h := &f.hand
	f.sampleClean(rank)
	h.validFor = min(f.entries/droppedPart+1, maxThresholdUses)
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
			if r := cellRef(c); !f.arena.isSpilled(r) && tagOf(f.arena.meta(r)) == Clean {
				use := *f.arena.recency(r)
				h.sample = append(h.sample, rankedUse{rank(use), use})
			}
		}
		if len(h.sample) >= sampleSize || examined >= maxSampleEntries {
			return
		}
	}
}

// Free frees about maxCount entries of dropped namespaces, and reports whether more can be freed now.
func (f *Front) Free(maxCount int) (more bool) {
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
		f.vacant++
		return slices.ContainsFunc(f.droppedSpaces, func(sp *Space) bool { return !f.spaceInUse(sp) })
	}
	return false
}

// spaceInUse reports whether a walk may still read a dropped namespace.
func (f *Front) spaceInUse(sp *Space) bool {
	return slices.ContainsFunc(f.walks, func(w *Walk) bool { return !w.settling && w.covers(sp) })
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
	*seg = segment{}
	f.unused = append(f.unused, si)
}

// Clear drops every namespace and immediately frees those that no view needs. Later calls to Free release the rest.
// No checkpoint may be in progress.
func (f *Front) Clear() {
	for _, sp := range f.spaces {
		if sp != nil && !sp.dead && !sp.nodes {
			f.DropSpace(sp)
		}
	}
	for f.Free(1 << 62) {
	}
	if len(f.droppedSpaces) == 0 {
		f.spaces, f.vacant, f.segments, f.unused = nil, 0, nil, nil
	}
}
