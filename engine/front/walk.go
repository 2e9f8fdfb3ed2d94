package front

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
)

// Position is a point in the front's key order: namespace, slot, hash.
type Position struct {
	Space uint32 // the namespace's number
	Slot  uint16 // Slots: after the last one
	Hash  uint64
}

func (p Position) compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Space, q.Space), cmp.Compare(p.Slot, q.Slot), cmp.Compare(p.Hash, q.Hash))
}

// Walk iterates in position order over the state that the front had when the walk began, while the front continues to
// change. A writer that modifies an entry that the walk has not reached first saves the old version for it (versions.go).
//
// A checkpoint walk sees the entries that were dirty, and a view sees all entries. For keys that a view lacks, its
// reader consults a snapshot of the store taken when the view began.
type Walk struct {
	f      *Front
	old    Tag // the dirty tag that a checkpoint reads, or Clean for a view
	spaces []*Space
	counts [][]uint32 // checkpoint: live keys per slot of each space
	cursor Position   // all earlier positions have been read
	at     int        // index into spaces
	done   bool       // it has ended or been interrupted, so its namespaces may have been freed
	refs   []found
	scope  viewScope

	nextKept Position // during a step, no old version lies between the cursor and this position

	fetched uint64 // keeps the compiler from eliminating the prefetching loads

	number   uint64      // of a view, from 1
	versions *versionSet // nil for a walk over the current state
	saved    ViewUsage   // the versions that it sees

	savedUnchanged int64 // those of the saved versions whose keys have left the front without a change

	// Fields of a checkpoint.
	checkpointNumber uint64 // from 1
	superseded       []Deadline
	cleaned          cleanedSet // nil unless a view needs it
	cleanedInSlot    []uint64

	settling bool
	slot     uint16
	failed   error
}

// Record is an entry that a walk emits.
type Record struct {
	Position
	Key []byte
	Item
	Use   uint32 // its recency word
	Delta Delta
	Hint  []byte // of a head; see SetColdExpire
}

func (f *Front) newWalk(old Tag, spaces []*Space, versions *versionSet) *Walk {
	w := &Walk{f: f, old: old, spaces: spaces, versions: versions}
	if len(spaces) > 0 {
		w.cursor = Position{Space: spaces[0].Number}
	}
	return w
}

// BeginView starts a walk over all entries of the given namespaces, which must be sorted by number.
func (f *Front) BeginView(spaces []*Space) *Walk {
	w := f.newWalk(Clean, spaces, &f.viewVersions)
	f.lastView++
	w.number = f.lastView
	f.views = append(f.views, w)
	return w
}

// BeginCheckpoint switches to the other dirty tag and starts a walk over the entries that have the previous one. Only
// one checkpoint may be in progress at a time.
func (f *Front) BeginCheckpoint() *Walk {
	w := f.newWalk(f.cur, f.Spaces(), &versionSet{})
	f.lastCheckpoint++
	w.checkpointNumber = f.lastCheckpoint
	f.checkpoint = w
	f.cur = 3 - f.cur
	w.superseded, f.superseded = f.superseded, nil
	for _, sp := range w.spaces {
		w.counts = append(w.counts, sp.Counts())
	}
	return w
}

// Counts returns a checkpoint's namespaces and, for each, the number of live keys per slot when the checkpoint began.
func (w *Walk) Counts() ([]*Space, [][]uint32) { return w.spaces, w.counts }

// Held returns the size in bytes of the old versions saved for the walk, which a view may share with others.
func (w *Walk) Held() int64 { return w.saved.Bytes }

// Step emits the next records, roughly maxCount at most, and returns the range [from, to) that it covered. more is
// false at the end of the walk. The records are valid until the lock is released. Step needs the shared lock, and
// must not be called concurrently for one walk.
func (w *Walk) Step(maxCount int, emit func(Record)) (from, to Position, more bool) {
	from = w.cursor
	if w.done || w.at >= len(w.spaces) {
		return from, from, false
	}
	sp := w.spaces[w.at]
	n := 0
	budget := stepBytes
	w.nextKept = from // writers have saved more versions
	prefetches, prefetchedTo := w.old == Clean && maxCount >= maxWalkPrefetch, uint16(0)
	for visited := 0; n < maxCount && budget > 0 && visited < 1024; visited++ {
		if prefetches && w.cursor.Slot >= prefetchedTo {
			prefetchedTo, w.fetched = w.f.prefetchSlots(sp, w.cursor.Slot)
		}
		si, end := w.currentRange(sp)
		met, end := w.emitRange(sp, si, end, &budget, emit)
		n += met
		w.cursor = end
		if end.Slot == Slots {
			w.at++
			if w.at < len(w.spaces) {
				w.cursor = Position{Space: w.spaces[w.at].Number}
			}
			return from, end, w.at < len(w.spaces)
		}
	}
	return from, w.cursor, true
}

// currentRange returns the segment that contains the cursor, or -1 if the cursor is in a gap, and the end of that
// segment or gap.
func (w *Walk) currentRange(sp *Space) (si int32, end Position) {
	c := w.cursor
	next := Position{Space: c.Space, Slot: c.Slot + 1}
	s := sp.slot(c.Slot)
	if s == nil { // skip the unallocated pages
		return -1, Position{Space: c.Space, Slot: sp.nextAllocatedSlot(c.Slot)}
	}
	if s.seg == -1 {
		return -1, next
	}
	si, gapEnd := w.f.segmentAt(sp, s, c.Hash)
	if si < 0 {
		if gapEnd == 0 {
			return -1, next
		}
		return -1, Position{Space: c.Space, Slot: c.Slot, Hash: gapEnd}
	}
	seg := &w.f.segments[si]
	if end := seg.lo + 1<<seg.bits; end < 1<<sp.hashBits() {
		return si, Position{Space: c.Space, Slot: c.Slot, Hash: end}
	}
	return si, next
}

// found is a candidate record of a step: a current entry or, if kept is set, a saved version.
type found struct {
	hash uint64
	key  []byte
	ref  Ref // 0 if the reader must consult the store
	kept bool
}

// stepBytes limits the key and value bytes that one step emits, because the reader copies them under the lock. The
// last record may exceed it.
const stepBytes = 1 << 20

// emitRange emits the walk's records from the cursor up to end. If the byte budget runs out, it stops at the next
// change of hash. It returns the number of records emitted and the position at which it stopped.
func (w *Walk) emitRange(sp *Space, si int32, end Position, budget *int, emit func(Record)) (int, Position) {
	f := w.f
	w.refs = w.refs[:0]
	if si >= 0 {
		seg := &f.segments[si]
		parts := uint32(math.MaxUint32)
		if w.old != Clean {
			parts = seg.dirty[w.old-1]
		}
		if seg.table != 0 && parts != 0 {
			w.prefetchParts(seg, parts)
			for _, c := range f.cells(seg) {
				if c == 0 || parts&partOf(cellFP(c)) == 0 {
					continue
				}
				r := cellRef(c)
				if w.old != Clean && tagOf(f.arena.meta(r)) != w.old || w.ignores(r) {
					continue
				}
				key := f.arena.key(r)
				if hash := f.hash(sp, key); hash >= w.cursor.Hash { // the cursor may be in the middle of a segment
					w.refs = append(w.refs, found{hash: hash, key: key, ref: r})
				}
			}
		}
	}
	if w.versions != nil && w.versions.usage.Versions > 0 && w.nextKept.compare(end) < 0 {
		w.refs, end = w.appendKept(sp, w.refs, end)
	}
	less := func(a, b found) int {
		if a.hash != b.hash { // without reading the keys, which may be spilled
			return cmp.Compare(a.hash, b.hash)
		}
		if c := bytes.Compare(a.key, b.key); c != 0 || a.kept == b.kept {
			return c
		} else if a.kept {
			return -1
		}
		return 1
	}
	if !slices.IsSortedFunc(w.refs, less) {
		slices.SortFunc(w.refs, less)
	}
	n := 0
	for i, r := range w.refs {
		if r.ref == 0 || i > 0 && w.refs[i-1].kept && w.refs[i-1].hash == r.hash && bytes.Equal(w.refs[i-1].key, r.key) {
			continue
		}
		if *budget <= 0 && w.refs[i-1].hash != r.hash {
			return n, Position{sp.Number, w.cursor.Slot, r.hash}
		}
		it := f.arena.item(r.ref)
		emit(Record{Position{sp.Number, w.cursor.Slot, r.hash}, r.key, it, atomic.LoadUint32(f.arena.recency(r.ref)), deltaOf(f.arena.meta(r.ref)), f.arena.hint(r.ref)})
		*budget -= len(r.key) + len(it.Value)
		n++
	}
	return n, end
}

// prefetchParts loads the headers of the entries in some parts of a segment (see dirtyParts), so that their cache misses overlap.
func (w *Walk) prefetchParts(seg *segment, parts uint32) {
	if w.old == Clean { // see prefetchSlots
		return
	}
	for _, c := range w.f.cells(seg) {
		if r := cellRef(c); c != 0 && parts&partOf(cellFP(c)) != 0 && !w.f.arena.isSpilled(r) {
			w.fetched += uint64(w.f.arena.meta(r))
		}
	}
}

// maxKeptPerStep bounds the old versions that one step examines. A deleted collection leaves all of its nodes in one range.
const maxKeptPerStep = 1024

// appendKept adds the old versions between the cursor and end. If there are too many, it returns an earlier end, and only the entries
// before that.
func (w *Walk) appendKept(sp *Space, refs []found, end Position) ([]found, Position) {
	examined, lastHash := 0, uint64(0)
	sameHash := len(refs) // the index of the first version with lastHash
	w.nextKept = Position{Space: sp.Number, Slot: Slots}
	w.versions.tree.ascend(versionAt(address{sp.index, w.cursor.Slot, w.cursor.Hash}, 0), func(v version) bool {
		p := Position{sp.Number, v.slot, v.hash}
		if v.space != sp.index {
			return false
		}
		w.nextKept = p
		if p.compare(end) >= 0 {
			return false
		}
		if v.hash != lastHash {
			if examined >= maxKeptPerStep {
				end = p
				refs = slices.DeleteFunc(refs, func(r found) bool { return r.hash >= end.Hash })
				return false
			}
			lastHash, sameHash = v.hash, len(refs)
		}
		examined++
		if v.lastView < w.number {
			return true
		}
		x := found{hash: v.hash, key: w.f.arena.key(v.ref), kept: true}
		if !v.inStore {
			x.ref = v.ref
		}
		if !slices.ContainsFunc(refs[sameHash:], func(earlier found) bool { return bytes.Equal(earlier.key, x.key) }) {
			refs = append(refs, x)
		}
		return true
	})
	return refs, end
}

// Lookup returns an entry as it was when the walk began. The walk must not have been advanced with Step. If known is
// false, the caller must consult its snapshot of the store, as it must for the value of a head. Lookup needs the
// shared lock, and the item aliases the arena.
func (w *Walk) Lookup(sp *Space, slotNo uint16, hash uint64, key []byte) (it Item, known bool) {
	if w.done {
		return it, false
	}
	if v, ok := w.versions.find(w.f.arena, address{sp.index, slotNo, hash}, key, w.number); ok {
		if v.inStore {
			return it, false
		}
		return w.f.arena.item(v.ref), true
	}
	l := w.f.Find(sp, slotNo, hash, key)
	if l.cell < 0 || w.ignores(l.ref) {
		return it, false
	}
	return w.f.Item(&l), true
}

// ProvesAbsent reports whether a key that Lookup does not know is missing from the reader's snapshot of the store too: the key has not
// changed since the walk began, and is known to be absent now. The walk does not notice DropEntries, which the caller must rule out.
func (w *Walk) ProvesAbsent(sp *Space, slotNo uint16, hash uint64, key []byte) bool {
	if w.done || sp.dead {
		return false
	}
	l := w.f.Find(sp, slotNo, hash, key)
	isAbsent := l.cell < 0 && l.Final() || l.cell >= 0 && w.ignores(l.ref)
	return isAbsent && !w.has(&l)
}

// End finishes the walk and releases the old versions saved for it. While other views are open, Free may have to complete that.
// End needs the exclusive lock.
func (w *Walk) End() {
	if w.done {
		return
	}
	w.done = true
	f := w.f
	f.views = slices.DeleteFunc(f.views, func(x *Walk) bool { return x == w })
	switch {
	case w == f.checkpoint:
		f.checkpoint = nil
		w.versions.clear(f.arena)
		f.checkAccount()
	case len(f.views) == 0:
		f.clearViewVersions()
	default:
		w.abandonVersions()
		f.sweepVersions(sweepStep)
	}
	w.saved = ViewUsage{}
	f.arena.spill.needsPass = true // a checkpoint has made entries clean
}

// Settle applies the outcome of a checkpoint after its walk, in steps of about maxCount entries. If durable is set,
// the checkpoint's entries become clean and its tombstones are dropped; otherwise they get the current dirty tag.
// When it is done, Settle ends the walk and returns false. It needs the exclusive lock.
func (w *Walk) Settle(durable bool, maxCount int) (more bool) {
	if !w.settling {
		w.settling, w.at, w.cursor = true, 0, Position{Space: ^uint32(0)} // writers stop saving versions for this walk
		w.slot = 0
	}
	if durable {
		w.shareCleanedSet()
	}
	for n := 0; n < maxCount; {
		if w.at >= len(w.spaces) {
			w.f.hand.idle = 0 // there are clean entries again
			w.End()
			return false
		}
		n++
		switch sp := w.spaces[w.at]; {
		case sp.dead:
			w.slot = Slots
		case sp.slot(w.slot) == nil:
			w.slot = sp.nextAllocatedSlot(w.slot)
		default:
			n += w.settleSlot(durable)
			w.slot++
		}
		if w.slot == Slots {
			w.slot = 0
			w.at++
		}
	}
	return true
}

// settleSlot performs Settle for the current slot, and returns the cost in units of one retained entry.
func (w *Walk) settleSlot(durable bool) (n int) {
	f, sp := w.f, w.spaces[w.at]
	s := sp.slot(w.slot)
	if s == nil {
		return 0
	}
	if durable {
		s.stored = 0
		if counts := w.counts[w.at]; counts != nil {
			s.stored = counts[w.slot]
		}
		if s.stored == 0 {
			f.setComplete(sp, s, true)
		}
	}
	for _, si := range sp.list(s) {
		seg := &f.segments[si]
		parts := seg.dirty[w.old-1]
		if parts == 0 {
			continue
		}
		seg.dirty[w.old-1] = 0
		seg.allDirty &^= parts
		n += w.settleSegment(sp, si, parts, durable)
	}
	w.endCleanedSlot(sp)
	return n
}

func (w *Walk) settleSegment(sp *Space, si int32, parts uint32, durable bool) (n int) {
	f := w.f
	var gone []Ref
	w.prefetchParts(&f.segments[si], parts)
	for _, c := range f.cells(&f.segments[si]) {
		if c == 0 || parts&partOf(cellFP(c)) == 0 {
			continue
		}
		n++
		r := cellRef(c)
		m := f.arena.meta(r)
		if tagOf(m) != w.old {
			continue
		}
		switch {
		case !durable:
			f.setTag(r, m, f.arena.blockLen(r), f.cur)
			f.segments[si].dirty[f.cur-1] |= partOf(cellFP(c))
		case blockType(m) == blockTombstone:
			gone = append(gone, r)
		default:
			if w.cleaned != nil {
				w.noteCleaned(sp, r)
			}
			f.setTag(r, m, f.arena.blockLen(r), Clean)
		}
	}
	for _, r := range gone {
		key := f.arena.key(r)
		l := f.Find(sp, f.segments[si].slot, f.hash(sp, key), key)
		f.dropEntry(&l)
	}
	return n + dropCost*len(gone)
}

// dropCost is the cost of dropping a tombstone in Settle, relative to retagging an entry.
const dropCost = 4

// Range emits in order about maxCount current entries of a namespace, including tombstones, starting at the given
// slot and hash. It returns the exclusive end of the range covered. The records are valid until the lock is released.
func (f *Front) Range(sp *Space, slotNo uint16, hash uint64, maxCount int, emit func(Record)) (to Position) {
	w := &Walk{f: f, spaces: []*Space{sp}, cursor: Position{sp.Number, slotNo, hash}}
	return w.stepOnce(maxCount, emit)
}

// foundLists has the buffers of walks that take one step.
var foundLists = sync.Pool{New: func() any { return new([]found) }}

// stepOnce is Step for a walk that is not used afterwards.
func (w *Walk) stepOnce(maxCount int, emit func(Record)) (to Position) {
	list := foundLists.Get().(*[]found)
	w.refs = *list
	_, to, _ = w.Step(maxCount, emit)
	*list = w.refs[:0]
	clear(w.refs[:cap(w.refs)]) // the keys point into the arena, which may be unmapped
	foundLists.Put(list)
	return to
}

// Range is Front.Range for the state in which a view began. The view must not have been advanced with Step. As with Lookup, the caller
// consults its snapshot of the store for the entries that are not emitted.
func (w *Walk) Range(sp *Space, slotNo uint16, hash uint64, maxCount int, emit func(Record)) (to Position) {
	if w.done {
		return Position{Space: sp.Number, Slot: Slots}
	}
	part := &Walk{f: w.f, spaces: []*Space{sp}, cursor: Position{sp.Number, slotNo, hash}, number: w.number, versions: w.versions, scope: w.scope}
	return part.stepOnce(maxCount, emit)
}

// passed reports whether the walk has already read a position.
func (w *Walk) passed(p Position) bool {
	return w.settling || w.at >= len(w.spaces) || p.compare(w.cursor) < 0
}

func (w *Walk) covers(sp *Space) bool { return slices.Contains(w.spaces, sp) }

// has reports whether a version of the key at l has been saved for the walk.
func (w *Walk) has(l *Loc) bool {
	_, ok := w.versions.find(w.f.arena, l.address(), l.Key, w.number)
	return ok
}

func (f *Front) checkpointing() bool { return f.checkpoint != nil }

// Walked reports whether any walk is in progress.
func (f *Front) Walked() bool { return f.checkpoint != nil || len(f.views) > 0 }

// Err returns the error that occurred while saving old versions, or that has interrupted the view. The walk's results are then invalid.
func (w *Walk) Err() error { return w.failed }
