package front

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/larder-db/larder/internal/test/heapsize"
	"github.com/larder-db/larder/internal/test/long"
)

// lookupView is a sparse view with copies of the model's state at its start.
type lookupView struct {
	modelSpace
	walk  *Walk
	slots []uint16
}

func (m *model) beginLookupView() *lookupView {
	s := m.spaces[m.pick(len(m.spaces))]
	v := &lookupView{modelSpace: modelSpace{s.sp, maps.Clone(s.current), maps.Clone(s.stored)}}
	v.walk = m.f.BeginSparseView([]*Space{s.sp}, m.pick(2)*len(m.keys)/2)
	if m.pick(3) == 0 {
		v.slots = []uint16{1, 700}
		v.walk.LimitToSlots(v.slots)
	}
	return v
}

// checkLookupView compares the view's lookups and ranges with its copies.
func (m *model) checkLookupView(v *lookupView) {
	if v.walk.Err() != nil {
		return
	}
	for _, name := range m.keys {
		key := []byte(name)
		slot, hash := m.f.Place(v.sp, key)
		if v.slots != nil && !slices.Contains(v.slots, slot) {
			continue
		}
		got, exists := v.stored[name]
		var ranged, wantRanged []content
		if it, known := v.walk.Lookup(v.sp, slot, hash, key); known {
			got, exists = contentOf(it), !it.Tombstone
			wantRanged = []content{got}
		} else if v.walk.ProvesAbsent(v.sp, slot, hash, key) {
			exists = false
		}
		if want, ok := v.current[name]; exists != ok || ok && got != want {
			m.t.Fatalf("view %d has %.40v (exists: %t) for %q, want %.40v (exists: %t)", v.walk.number, got, exists, key, want, ok)
		}
		v.walk.Range(v.sp, slot, hash, 1, func(r Record) {
			if bytes.Equal(r.Key, key) {
				ranged = append(ranged, contentOf(r.Item))
			}
		})
		if !slices.Equal(ranged, wantRanged) {
			m.t.Fatalf("a range of view %d has %.40v for %q, want %.40v", v.walk.number, ranged, key, wantRanged)
		}
	}
}

func TestOverlappingViewsMatchModel(t *testing.T) {
	for seed, hash := range []func([]byte) uint64{strongHash, weakHash} {
		m := newModel(t, rand.New(rand.NewPCG(uint64(seed), 2)).IntN, 30, hash)
		var budget ViewBudget
		m.f.SetViewBudget(&budget)
		var views [20]*lookupView
		for range long.Shrink(4000, 1000) {
			for range m.pick(20) {
				m.step()
			}
			i := m.pick(len(views))
			if v := views[i]; v != nil {
				m.checkLookupView(v)
				v.walk.End()
			}
			views[i] = m.beginLookupView()
		}
		m.checkAll()
		for _, v := range views {
			v.walk.End()
		}
		m.finish()
		if got := budget.Bytes(); got != 0 {
			t.Errorf("the budget counts %d bytes after the last view", got)
		}
		m.close()
	}
}

// viewedFront is a front with one namespace.
type viewedFront struct {
	*Front
	t  *testing.T
	sp *Space
}

func newViewedFront(t *testing.T, b *ViewBudget) viewedFront {
	f := newFront(t, strongHash, oneSlot)
	f.SetViewBudget(b)
	return viewedFront{f, t, f.AddSpace(0, nil, 0)}
}

func (f viewedFront) view() *Walk { return f.BeginSparseView([]*Space{f.sp}, 1<<30) }

func (f viewedFront) write(keys int, val string) {
	for i := range keys {
		put(f.t, f.Front, f.sp, number(i), []byte(val))
	}
}

func TestViewsShareTheirVersions(t *testing.T) {
	const keys = 40_000
	f := newViewedFront(t, nil)
	f.write(keys/2, "old")
	for range 50 {
		defer f.view().End()
	}
	indexBytes := func() int64 { return f.viewVersions.usage.Versions * VersionIndexBytes }
	heapsize.Check(t, indexBytes, func() { f.write(keys, "new") })
	if got := f.viewVersions.usage; got.Versions != keys || got.RepeatedBytes != 0 {
		t.Errorf("the views have %+v, want one version for each of %d keys", got, keys)
	}
}

func TestVersionsOfEndedViewsAreFreedBesideAnOldView(t *testing.T) {
	const keys = 2000
	f := newViewedFront(t, nil)
	f.write(keys, "first")
	oldest := f.view()
	defer oldest.End()
	for range 20 {
		w := f.view()
		f.write(keys, "later")
		if got := f.viewVersions.usage.Versions; got > 3*keys {
			t.Fatalf("two views of %d keys have %d versions", keys, got)
		}
		w.End()
	}
	for f.Free(100) {
	}
	if got := f.viewVersions.usage.Versions; got != keys {
		t.Errorf("%d versions remain, want %d", got, keys)
	}
	wantInView(t, f.Front, oldest, f.sp, number(1), "first")
}

func TestOverdrawnBudgetFailsTheLargestView(t *testing.T) {
	const room = 4 * minFailedVersions
	var budget ViewBudget
	budget.SetMemory(1)
	budget.Charge(ViewUsage{Versions: 2*MaxVersions(1) - room})
	busy, quiet := newViewedFront(t, &budget), newViewedFront(t, &budget)
	large := busy.view()
	busy.write(room, "old")
	small, elsewhere := busy.view(), quiet.view()
	quiet.write(10, "new")
	if !budget.IsOverdrawn() {
		t.Fatal("the fronts do not share the budget")
	}
	busy.write(100, "new")
	if !errors.Is(large.Err(), ErrViewLimit) || small.Err() != nil || elsewhere.Err() != nil {
		t.Errorf("the views have the errors %v, %v and %v, want ErrViewLimit for only the first", large.Err(), small.Err(), elsewhere.Err())
	}
	if budget.IsOverdrawn() {
		t.Error("the failed view keeps its versions")
	}
	wantInView(t, busy.Front, small, busy.sp, number(1), "old")
}

func TestOverdrawnBudgetSparesViewsOfFewSlots(t *testing.T) {
	var budget ViewBudget
	budget.SetMemory(1)
	budget.Charge(ViewUsage{Versions: 2 * MaxVersions(1)})
	f := newViewedFront(t, &budget)
	w := f.view()
	w.LimitToSlots([]uint16{oneSlot(nil)})
	f.write(2*minFailedVersions, "new")
	if err := w.Err(); err != nil {
		t.Errorf("the view has failed: %v", err)
	}
}

func TestUnlimitedViewDoesNotFailOtherViews(t *testing.T) {
	var budget ViewBudget
	budget.SetMemory(1)
	f := newViewedFront(t, &budget)
	export := f.BeginView([]*Space{f.sp})
	f.write(2*int(MaxVersions(1))+1, "old")
	if budget.IsFull() || budget.ExcessHeap() == 0 {
		t.Errorf("the budget is full: %t, with %d bytes of excess heap; want only the excess", budget.IsFull(), budget.ExcessHeap())
	}
	read := f.view()
	f.write(2*minFailedVersions, "new")
	if err := read.Err(); err != nil {
		t.Errorf("the view with a limit has failed: %v", err)
	}
	export.End()
	read.End()
	budget.Charge(ViewUsage{Versions: MaxVersions(1) + 1})
	if !budget.IsExhausted() {
		t.Error("freeing exempt versions has raised the limit")
	}
}
