package front

import (
	"errors"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// ErrViewLimit reports that more entries have changed during a view than its limit allows.
var ErrViewLimit = errors.New("too many keys have changed during the read")

// ErrViewInterrupted reports that InterruptViews has ended a view.
var ErrViewInterrupted = errors.New("the read was interrupted in order to undo a script")

// InterruptViews ends all views without waiting for their readers. Those find no further entries, and get ErrViewInterrupted from
// Walk.Err.
func (f *Front) InterruptViews() {
	for _, w := range slices.Clone(f.views) {
		w.fail(ErrViewInterrupted)
		w.End()
	}
}

// viewScope reduces the old versions that writers save for a view.
type viewScope struct {
	// isSparse: the reader finds the clean entries in its snapshot of the store, except those in cleaned (walk_cleaned.go).
	// So fills and evictions cost the view nothing.
	isSparse       bool
	cleaned        []cleanedSet
	lastCheckpoint uint64 // the number of the one whose set was added last

	oneCollection bool     // the view covers only the nodes of
	collection    uint64   // this collection
	slots         []uint16 // if not nil, the view covers only these slots
	maxVersions   int64    // limit of the saved versions and absences; 0: none
}

// BeginSparseView is BeginView for a reader that needs only the values of entries, and has taken its snapshot of the store under the same
// lock. The view may omit clean entries. It fails with ErrViewLimit once more than maxChanged entries have changed, or if the
// budget of views is overdrawn. With a maxChanged of 0, it does neither.
func (f *Front) BeginSparseView(spaces []*Space, maxChanged int) *Walk {
	w := f.BeginView(spaces)
	w.scope = viewScope{isSparse: true, maxVersions: int64(maxChanged)}
	return w
}

// BeginCollectionView is BeginSparseView for the nodes of one collection, whose number bounds the saved versions.
func (f *Front) BeginCollectionView(nodes *Space, collection uint64) *Walk {
	w := f.BeginSparseView([]*Space{nodes}, 0)
	w.scope.oneCollection, w.scope.collection = true, collection
	return w
}

// LimitToSlots narrows a view that has just begun, and whose reader only looks up entries of the given slots.
func (w *Walk) LimitToSlots(slots []uint16) { w.scope.slots = slots }

// isExempt reports whether a view covers whole namespaces without a limit, like that of an RDB file. Delaying or failing other views
// would free none of its versions, so the budget does not limit their number.
func (w *Walk) isExempt() bool { return w.scope.maxVersions == 0 && !w.scope.oneCollection }

// mayRead reports whether a view's reader may still ask for an address.
func (w *Walk) mayRead(p address) bool {
	if w.failed != nil || w.scope.oneCollection && p.hash>>value.NodeBits != w.scope.collection {
		return false
	}
	if w.scope.slots != nil && !slices.Contains(w.scope.slots, p.slot) {
		return false
	}
	i := slices.IndexFunc(w.spaces, func(sp *Space) bool { return sp.index == p.space })
	return i >= 0 && !w.passed(Position{w.spaces[i].Number, p.slot, p.hash})
}

// findsInStore reports whether a view's reader finds an entry with this tag in its snapshot of the store.
func (w *Walk) findsInStore(p address, tag Tag) bool {
	isNewer := func(s cleanedSet) bool { return s.contains(p) }
	return w.scope.isSparse && tag == Clean && !slices.ContainsFunc(w.scope.cleaned, isNewer)
}

// ignores reports whether a view must disregard the current entry at r. A clean tombstone describes the current store, from which a
// checkpoint may have removed the key with a whole range.
func (w *Walk) ignores(r Ref) bool {
	if !w.scope.isSparse {
		return false
	}
	m := w.f.arena.meta(r)
	return blockType(m) == blockTombstone && tagOf(m) == Clean
}
