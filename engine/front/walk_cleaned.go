package front

import "slices"

// A sparse view finds a clean entry in its snapshot of the store, unless the entry was dirty when the view began and a checkpoint has
// cleaned it since. So a checkpoint lists the entries that it cleans while open views need them. Only those are saved when they are
// evicted. They go to the spill file, so that eviction still frees their memory, and they count toward no limit on changes.

const (
	// maxCleanedSets is the number of successful checkpoints that can contain entries that were dirty when a view began: one that was
	// running then, and the next.
	maxCleanedSets = 2
	// Evicted entries are saved in the spill file once the old versions in memory exceed the front's limit divided by this. Brief views
	// then need no file.
	residentVersionsDivisor = 64
)

// cleanedSet has the sorted hashes of entries, by slot. The hash of an address that is used as its key is 0.
type cleanedSet map[address][]uint64

func (s cleanedSet) contains(p address) bool {
	_, found := slices.BinarySearch(s[address{space: p.space, slot: p.slot}], p.hash)
	return found
}

// shareCleanedSet precedes each step in which a checkpoint cleans entries. It gives the checkpoint's set to the views that may need it.
func (w *Walk) shareCleanedSet() {
	for _, view := range w.f.views {
		scope := &view.scope
		if !scope.isSparse || scope.lastCheckpoint == w.checkpointNumber || len(scope.cleaned) == maxCleanedSets {
			continue
		}
		if w.cleaned == nil {
			w.cleaned = cleanedSet{}
		}
		scope.cleaned, scope.lastCheckpoint = append(scope.cleaned, w.cleaned), w.checkpointNumber
	}
}

// noteCleaned records the entry at r, which the checkpoint is about to clean, if a view still sees it.
func (w *Walk) noteCleaned(sp *Space, r Ref) {
	key := w.f.arena.key(r)
	l := Loc{Space: sp, Slot: w.slot, Hash: w.f.hash(sp, key), Key: key}
	if w.f.neededByView(&l) {
		w.cleanedInSlot = append(w.cleanedInSlot, l.Hash)
	}
}

// endCleanedSlot adds the entries that were passed to noteCleaned to the checkpoint's set.
func (w *Walk) endCleanedSlot(sp *Space) {
	if len(w.cleanedInSlot) == 0 {
		return
	}
	slices.Sort(w.cleanedInSlot)
	w.cleaned[address{space: sp.index, slot: w.slot}] = slices.Clone(w.cleanedInSlot)
	w.cleanedInSlot = w.cleanedInSlot[:0]
}

// spillEvicted returns the block in which the evicted entry at r is saved: a copy in the spill file, or else r itself.
func (f *Front) spillEvicted(r Ref) (saved Ref, isCopy bool) {
	a := f.arena
	limit := a.spill.limit.Load()
	if limit == 0 || a.isSpilled(r) || f.residentVersionBytes() <= limit/residentVersionsDivisor {
		return r, false
	}
	n := a.blockLen(r)
	saved, err := a.allocSpilled(n)
	if err != nil {
		return r, false
	}
	copy(a.bytes(saved, n), a.bytes(r, n))
	return saved, true
}
