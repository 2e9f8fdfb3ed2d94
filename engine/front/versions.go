package front

import (
	"bytes"
	"math"
)

// All views of a front share one set of old versions. Views are numbered as they begin. Before a key changes, its state is saved once for
// all views that have begun since its last version, with the number of the newest one. So a view sees the first version of a key whose
// number is not below its own, or else the current entry. A version that no view sees is garbage (versions_sweep.go).
//
// Keys and values of versions are blocks of the arena, so they count as the front's memory, and can spill. Only the index is on the Go heap.
// A checkpoint has a set of its own.

// versionSet holds old versions.
type versionSet struct {
	tree   versionTree // nil until a version is added
	usage  ViewUsage
	budget *ViewBudget // may be nil
}

// SetViewBudget charges the old versions of the front's views to b. No view may be open.
func (f *Front) SetViewBudget(b *ViewBudget) { f.viewVersions.budget = b }

func (a *arena) usageOf(v version) ViewUsage {
	u := ViewUsage{Versions: 1, Bytes: int64(blockSize(a.blockLen(v.ref)))}
	if v.has(versionRepeated) {
		u.RepeatedBytes = u.Bytes
	}
	if v.has(versionExempt | versionUnchanged) {
		u.ExemptVersions = 1
	}
	return u
}

// add inserts a version, and returns its size.
func (s *versionSet) add(a *arena, v version) ViewUsage {
	if s.tree == nil {
		s.tree = newVersionTree()
	}
	s.tree.Set(v)
	u := a.usageOf(v)
	s.usage.Add(u, 1)
	s.budget.Charge(u)
	if a.isSpilled(v.ref) {
		a.spill.versionBytes.Add(u.Bytes)
	}
	return u
}

func (a *arena) releaseVersion(v version) {
	if a.isSpilled(v.ref) {
		a.spill.versionBytes.Add(-a.usageOf(v).Bytes)
	}
	a.release(v.ref)
}

// remove frees the given versions.
func (s *versionSet) remove(a *arena, list []version) {
	var freed ViewUsage
	for _, v := range list {
		freed.Add(a.usageOf(v), 1)
		s.tree.Delete(v)
		a.releaseVersion(v)
	}
	s.usage.Add(freed, -1)
	s.budget.Release(freed)
}

// clear frees all versions.
func (s *versionSet) clear(a *arena) {
	if s.tree == nil {
		return
	}
	s.tree.ascend(version{}, func(v version) bool {
		a.releaseVersion(v)
		return true
	})
	s.budget.Release(s.usage)
	*s = versionSet{budget: s.budget}
}

// find returns the version of a key that the view with the given number sees.
func (s *versionSet) find(a *arena, p address, key []byte, view uint64) (v version, ok bool) {
	if s.tree == nil {
		return v, false
	}
	for v = versionAt(p, view); ; v.ref++ {
		v, ok = s.tree.atOrAfter(v)
		if !ok || bytes.Equal(a.key(v.ref), key) {
			return v, ok
		}
	}
}

// lastViewOf returns the number of the newest version of the key at l, or 0 if it has none.
func (s *versionSet) lastViewOf(a *arena, l *Loc) uint64 {
	if s.tree == nil {
		return 0
	}
	for from := versionAt(l.address(), math.MaxUint64); ; from.ref-- {
		v, ok := s.tree.atOrBefore(from)
		if !ok {
			return 0
		}
		if bytes.Equal(a.key(v.ref), l.Key) {
			return v.lastView
		}
		from = v
	}
}

// neededByWalk reports whether any walk still needs the current version of the entry at l, whose meta word is m.
func (f *Front) neededByWalk(l *Loc, m uint32) bool { return f.Walked() && f.hasReader(l, m) }

func (f *Front) hasReader(l *Loc, m uint32) bool {
	return f.neededByCheckpoint(l, m) || f.neededByView(l)
}

func (f *Front) neededByView(l *Loc) bool {
	w := newestReader(f.views, l.address())
	return w != nil && !w.has(l)
}

func (f *Front) neededByCheckpoint(l *Loc, m uint32) bool {
	c := f.checkpoint
	return c != nil && tagOf(m) == c.old && !c.passed(Position{l.Space.Number, l.Slot, l.Hash})
}

// newestReader returns the last of the views that may still read an address, or nil.
func newestReader(views []*Walk, p address) *Walk {
	for i := len(views) - 1; i >= 0; i-- {
		if views[i].mayRead(p) {
			return views[i]
		}
	}
	return nil
}

// demand describes the views that need the current state of a key.
type demand struct {
	views      []*Walk // newest first; valid until the next call of demandFor
	needsEntry bool    // one of them does not find that state in its snapshot of the store
	flags      versionFlags
}

// demandFor returns the demand for the key at l. tag is that of the entry that is replaced, or else enters or leaves the front.
func (f *Front) demandFor(l *Loc, tag Tag, replaced bool) demand {
	d, p := demand{views: f.demandBuffer[:0]}, l.address()
	var lastView uint64
	for i := len(f.views) - 1; i >= 0; i-- {
		w := f.views[i]
		findsInStore := w.findsInStore(p, tag)
		isAffected := replaced || !findsInStore
		if !isAffected || !w.mayRead(p) {
			continue
		}
		if len(d.views) == 0 {
			lastView = f.viewVersions.lastViewOf(f.arena, l)
		}
		if w.number <= lastView {
			break
		}
		d.views = append(d.views, w)
		d.needsEntry = d.needsEntry || !findsInStore
		if w.isExempt() {
			d.flags |= versionExempt
		}
	}
	if lastView > 0 {
		d.flags |= versionRepeated
	}
	f.demandBuffer = d.views
	return d
}

// releaseOrSave saves the block at l, whose meta word is m, for the walks that need it, and releases it if none does.
// replaced is false if the entry is leaving the front.
func (f *Front) releaseOrSave(l *Loc, m uint32, replaced bool) {
	taken := f.neededByCheckpoint(l, m)
	if taken {
		v := versionAt(l.address(), 0)
		v.ref = l.ref
		f.checkpoint.saved.Add(f.checkpoint.versions.add(f.arena, v), 1)
	}
	if len(f.views) > 0 {
		d := f.demandFor(l, tagOf(m), replaced)
		if !replaced && tagOf(m) != f.cur {
			d.flags |= versionUnchanged
		}
		switch {
		case !d.needsEntry:
			f.saveKey(l, d)
		case taken:
			f.saveCopy(l, d)
		case !replaced && tagOf(m) == Clean:
			r, isCopy := f.spillEvicted(l.ref)
			f.saveBlock(l, d, r)
			taken = !isCopy
		default:
			f.saveBlock(l, d, l.ref)
			taken = true
		}
	}
	if !taken {
		f.arena.release(l.ref)
	}
}

// saveAbsence records for the views that the key at l had no entry. tag is the tag of the entry being added.
func (f *Front) saveAbsence(l *Loc, tag Tag) {
	if len(f.views) > 0 {
		d := f.demandFor(l, tag, false)
		d.needsEntry = false
		f.saveKey(l, d)
	}
}

// saveKey saves a version that refers its views, if there are any, to the store.
func (f *Front) saveKey(l *Loc, d demand) {
	if len(d.views) == 0 {
		return
	}
	n, _ := blockBytes(len(l.Key), 0, 0)
	if r, ok := f.allocFor(d, n); ok {
		f.arena.write(r, l.Key, Item{Tombstone: true}, 0, Clean, AnyDelta, 0)
		f.saveBlock(l, d, r)
	}
}

// saveCopy saves a copy of the entry at l.
func (f *Front) saveCopy(l *Loc, d demand) {
	n := f.arena.blockLen(l.ref)
	if r, ok := f.allocFor(d, n); ok {
		copy(f.arena.bytes(r, n), f.arena.bytes(l.ref, n))
		f.saveBlock(l, d, r)
	}
}

// allocFor allocates the block of a version. If that is impossible, its views fail.
func (f *Front) allocFor(d demand, n int) (r Ref, ok bool) {
	r, err := f.arena.alloc(n)
	if err != nil {
		for _, w := range d.views {
			w.fail(err)
		}
	}
	return r, err == nil
}

// changedKeys returns the number of keys whose changes have saved a version for a view.
func (w *Walk) changedKeys() int64 { return w.saved.Versions - w.savedUnchanged }

// saveBlock makes block r the version of the key at l, and enforces the limits of views.
func (f *Front) saveBlock(l *Loc, d demand, r Ref) {
	v := versionAt(l.address(), d.views[0].number)
	v.ref, v.inStore, v.flags = r, !d.needsEntry, d.flags
	size := f.viewVersions.add(f.arena, v)
	for _, w := range d.views {
		w.saved.Add(size, 1)
		if v.has(versionUnchanged) {
			w.savedUnchanged++
		}
		if limit := w.scope.maxVersions; limit > 0 && w.changedKeys() > limit {
			w.fail(ErrViewLimit)
		}
	}
	f.limitVersions()
}
