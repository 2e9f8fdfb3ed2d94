package front

import (
	"sort"
)

// The last view frees all old versions when it ends. While views overlap, a sweep frees those that none of them sees. It begins once
// the views that have ended or failed could have left a quarter of the set as garbage. Writers and Free advance it in bounded steps.

const (
	garbageDivisor = 4
	sweepStep      = 256 // versions
	savesPerStep   = 32
	// minFailedVersions is the size of the smallest view that fails for the budget. Other views have overdrawn it then, perhaps those of
	// another shard.
	minFailedVersions = 1024
)

// versionSweep is the state of the sweep.
type versionSweep struct {
	abandoned ViewUsage // the sum of the views that have ended or failed since the last sweep began
	isRunning bool
	next      version
	saves     int // since the last step of a writer
}

// fail invalidates a view, which then keeps no versions.
func (w *Walk) fail(err error) {
	w.failed = err
	w.abandonVersions()
}

func (w *Walk) abandonVersions() {
	w.f.sweep.abandoned.Add(w.saved, 1)
	w.saved, w.savedUnchanged = ViewUsage{}, 0
}

func (f *Front) clearViewVersions() {
	f.sweep, f.demandBuffer = versionSweep{}, nil
	f.viewVersions.clear(f.arena)
}

// limitVersions follows each new version of a view.
func (f *Front) limitVersions() {
	f.sweep.saves++
	if f.viewVersions.budget.IsOverdrawn() {
		if !f.sweepVersions(sweepStep) && f.viewVersions.budget.IsOverdrawn() {
			f.failLargestView()
		}
	} else if f.sweep.saves >= savesPerStep {
		f.sweep.saves = 0
		f.sweepVersions(sweepStep)
	}
}

// failLargestView fails the view with the most versions among those that have a limit, and begins a sweep. It spares the views
// of a few slots: their reads end soon, and a later command may have deleted their keys already.
func (f *Front) failLargestView() {
	var largest *Walk
	for _, w := range f.views {
		mayFail := w.scope.maxVersions > 0 && w.scope.slots == nil
		if mayFail && (largest == nil || w.changedKeys() > largest.changedKeys()) {
			largest = w
		}
	}
	if largest != nil && largest.changedKeys() >= minFailedVersions {
		largest.fail(ErrViewLimit)
		f.sweep = versionSweep{isRunning: true}
	}
}

func (f *Front) isSweepDue() bool {
	all, abandoned := f.viewVersions.usage, f.sweep.abandoned
	if all.Versions == 0 {
		return false
	}
	return abandoned.Versions > all.Versions/garbageDivisor || abandoned.Bytes > all.Bytes/garbageDivisor ||
		abandoned.RepeatedBytes > all.RepeatedBytes/garbageDivisor && f.viewVersions.budget.IsFull()
}

// sweepVersions examines up to maxCount versions if a sweep is running or due, and reports whether more work remains.
func (f *Front) sweepVersions(maxCount int) (more bool) {
	s := &f.sweep
	if !s.isRunning {
		if !f.isSweepDue() {
			return false
		}
		*s = versionSweep{}
	}
	var garbage []version
	examined := 0
	s.isRunning = false
	f.viewVersions.tree.ascend(s.next, func(v version) bool {
		if examined >= maxCount {
			s.next, s.isRunning = v, true
			return false
		}
		examined++
		if !f.isVisible(v) {
			garbage = append(garbage, v)
		}
		return true
	})
	f.viewVersions.remove(f.arena, garbage)
	return s.isRunning || f.isSweepDue()
}

// isVisible reports whether any view sees a version. If an earlier version hides it from one view, it does so from all older ones.
func (f *Front) isVisible(v version) bool {
	older := sort.Search(len(f.views), func(i int) bool { return f.views[i].number > v.lastView })
	w := newestReader(f.views[:older], v.address())
	if w == nil {
		return false
	}
	if !v.has(versionRepeated) || w.number == v.lastView {
		return true
	}
	seen, _ := f.viewVersions.find(f.arena, v.address(), f.arena.key(v.ref), w.number)
	return seen == v
}

// residentVersionBytes returns the part of heldBytes that is not spilled.
func (f *Front) residentVersionBytes() int64 {
	return f.heldBytes() - f.arena.spill.versionBytes.Load()
}

// heldBytes returns the size of the old versions of all walks.
func (f *Front) heldBytes() int64 {
	n := f.viewVersions.usage.Bytes
	if f.checkpoint != nil {
		n += f.checkpoint.Held()
	}
	return n
}
