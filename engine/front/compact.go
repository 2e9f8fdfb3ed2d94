package front

// Compaction keeps resident memory close to the live bytes after the size distribution has shifted. It picks the
// sparsest of a sample of slabs, moves its blocks to other slabs of the same class, and returns it to the operating
// system. A table records its segment and an entry can be found by its key, so moving a block updates a single
// reference. Blocks saved for a walk cannot be moved, and their slabs are not known in advance, so compaction pauses
// while any exist.

// sampleSlabs is the number of slabs that compaction examines to find a sparse one.
const sampleSlabs = 512

// Wasteful reports whether resident memory exceeds the live bytes by enough that Compact should run.
func (f *Front) Wasteful() bool {
	a := f.arena
	return a.resident.Load()+a.spill.size.Load()-a.live > a.live/12+1<<20
}

// Compact moves up to maxCount blocks, and reports whether it found any work.
func (f *Front) Compact(maxCount int) bool {
	a := f.arena
	if f.heldBytes() > 0 {
		return false
	}
	if f.compactSlab < 0 {
		si := f.pickSlab()
		if si < 0 {
			return false
		}
		s := &a.slabs[si]
		s.retired = true
		if s.listed {
			a.unlist(si)
		}
		f.compactSlab, f.compactCursor = si, 0
	}
	si := f.compactSlab
	s := &a.slabs[si]
	if s.class <= noSlab || !s.retired { // its last block was released, and its address range may have been reused
		f.compactSlab = -1
		return true
	}
	size := int64(a.class[s.class].size)
	for ; maxCount > 0 && s.used > 0 && f.compactCursor < int(s.carved); f.compactCursor++ {
		r := Ref((int64(si)*slabUnit + int64(f.compactCursor)*size) >> 3)
		if blockType(a.meta(r)) == 0 {
			continue
		}
		maxCount--
		if !f.move(r, int(size)) {
			f.abortCompaction(si)
			return true
		}
		s = &a.slabs[si]
	}
	if s.class == noSlab || !s.retired { // the slab was released with its last block
		f.compactSlab = -1
	} else if f.compactCursor >= int(s.carved) {
		f.abortCompaction(si)
	}
	return true
}

// abortCompaction stops emptying a slab that holds an unmovable block, and makes the slab available for allocation
// again.
func (f *Front) abortCompaction(si int32) {
	f.compactSlab = -1
	s := &f.arena.slabs[si]
	if s.class <= noSlab || !s.retired {
		return
	}
	s.retired = false
	if s.used == 0 {
		f.arena.dropSlab(si)
		return
	}
	if s.free != 0 || int32(s.carved) < f.arena.class[s.class].per {
		f.arena.list(si)
	}
}

// pickSlab returns the sparsest sampled slab whose blocks fit into the other slabs of its class, or -1 if none is
// sparse enough.
func (f *Front) pickSlab() int32 {
	a := f.arena
	best, bestShare := int32(-1), 0.85
	for n := 0; n < sampleSlabs && n < len(a.slabs); n++ {
		f.sample++
		if f.sample >= len(a.slabs) {
			f.sample = 0
		}
		s := &a.slabs[f.sample]
		if s.class <= noSlab {
			continue
		}
		c := &a.class[s.class]
		if c.slabs < 2 || c.blocks > int64(c.slabs-1)*int64(c.per) {
			continue
		}
		if share := float64(s.used) / float64(c.per); share < bestShare {
			best, bestShare = int32(f.sample), share
		}
	}
	return best
}

// move relocates a block and updates the single reference to it. It returns false if the block cannot be moved.
func (f *Front) move(r Ref, size int) bool {
	a := f.arena
	if blockType(a.meta(r)) == blockTable {
		seg := &f.segments[a.owner(r)]
		if seg.table != r {
			return false
		}
		to, err := a.alloc(size)
		if err != nil {
			return false
		}
		copy(a.bytes(to, size), a.bytes(r, size))
		seg.table = to
		a.release(r)
		return true
	}
	l, found := f.locate(r)
	if !found {
		return false
	}
	to, err := a.alloc(size)
	if err != nil {
		return false
	}
	copy(a.bytes(to, size), a.bytes(r, size))
	f.setCell(&l, to)
	a.release(r)
	return true
}

// locate finds the entry whose block is r. found is false if the block is an old version saved for a walk.
func (f *Front) locate(r Ref) (l Loc, found bool) {
	key := f.arena.key(r)
	for _, sp := range f.spaces {
		if sp == nil || sp.nodes && !isNodeKey(key) {
			continue
		}
		if l = f.Find(sp, f.slotOf(sp, key), f.hash(sp, key), key); l.ref == r && l.cell >= 0 {
			return l, true
		}
	}
	return l, false
}
