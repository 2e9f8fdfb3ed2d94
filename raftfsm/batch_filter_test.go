package raftfsm

import (
	"testing"

	"github.com/larder-db/larder/engine"
)

// TestKeyFilterTracksOverlappingFootprints checks that a cell stays marked until every footprint that contains it is
// removed, and that a footprint with All matches everything.
func TestKeyFilterTracksOverlappingFootprints(t *testing.T) {
	var f keyFilter
	wantMatch := func(want bool, cells ...uint16) {
		t.Helper()
		if got := f.mayTouch(cells); got != want {
			t.Fatalf("mayTouch(%v) = %v", cells, got)
		}
	}
	wantMatch(false, 1)
	a, b := engine.Footprint{Cells: []uint16{1, 2, 2}}, engine.Footprint{Cells: []uint16{2, 65535}}
	f.add(a)
	f.add(b)
	wantMatch(true, 1)
	wantMatch(true, 7, 2)
	wantMatch(true, 65535)
	wantMatch(false, 3, 4)
	f.remove(a)
	wantMatch(false, 1)
	wantMatch(true, 2)
	f.add(engine.Footprint{All: true})
	wantMatch(true, 3)
	wantMatch(true)
	f.remove(b)
	f.remove(engine.Footprint{All: true})
	wantMatch(false, 1, 2, 65535)
	wantMatch(false)
}

// TestBatchProposedWhileFilterIsDisabledMatchesAllKeys checks that such a batch conflicts with every key until it
// leaves the filter.
func TestBatchProposedWhileFilterIsDisabledMatchesAllKeys(t *testing.T) {
	var f keyFilter
	var b engine.Batch
	before := f.footprint(&b)
	f.add(before)
	f.enabled.Store(true)
	after := f.footprint(&b)
	f.add(after)
	if !f.mayTouch([]uint16{1}) {
		t.Fatal("the batch added while the filter was disabled does not match")
	}
	f.remove(before)
	if f.mayTouch([]uint16{1}) {
		t.Fatal("an empty batch matches a key")
	}
}

// TestAdmissionDetectsKeyConflicts checks that Free considers both the batches in flight and the footprints admitted
// earlier.
func TestAdmissionDetectsKeyConflicts(t *testing.T) {
	var f keyFilter
	f.add(engine.Footprint{Cells: []uint16{1}})
	a := Admission{filter: &f}
	if a.Free([]uint16{2, 1}) || !a.Free([]uint16{2}) {
		t.Fatal("Free ignores the key filter")
	}
	a.Admit(engine.Footprint{Cells: []uint16{2, 3}})
	if a.Free([]uint16{3}) || !a.Free([]uint16{4}) {
		t.Fatal("Free ignores previously admitted footprints")
	}
	a.Admit(engine.Footprint{All: true})
	if a.Free([]uint16{4}) || a.Free(nil) || a.admitted.Cells != nil || !a.admitted.All {
		t.Fatal("Free ignores an admitted footprint that covers all keys")
	}
}
