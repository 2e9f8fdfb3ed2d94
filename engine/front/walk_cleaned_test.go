package front

import (
	"math"
	"strings"
	"testing"
)

func commitCheckpoint(f *Front) {
	for w := f.BeginCheckpoint(); w.Settle(true, 100); {
	}
}

// evictClean drops all entries, which must be clean.
func (f viewedFront) evictClean() {
	for f.entries > 0 {
		f.Evict(math.MaxInt64, 1, func(uint32) uint32 { return 0 })
	}
}

func TestCheckpointsCostAViewOnlyItsChangedKeys(t *testing.T) {
	for _, beginsDuringCheckpoint := range []bool{false, true} {
		f := newViewedFront(t, nil)
		f.write(100, "stored")
		commitCheckpoint(f.Front)
		var running *Walk
		if beginsDuringCheckpoint {
			running = f.BeginCheckpoint()
		}
		w := f.view()
		for running != nil && running.Settle(true, 100) {
		}
		for round := range 5 {
			f.write(1, "new")
			commitCheckpoint(f.Front)
			f.evictClean()
			for i := range 100 {
				fillClean(t, f.Front, f.sp, number(1+i+round), "stored")
			}
		}
		if got := f.viewVersions.usage.Versions; got != 1 {
			t.Errorf("the view has %d versions after one key has changed, want 1", got)
		}
		wantInView(t, f.Front, w, f.sp, number(0), "")
		wantInView(t, f.Front, w, f.sp, number(50), "stored")
		w.End()
	}
}

func TestEntriesThatOnlyAViewLacksLeaveMemory(t *testing.T) {
	const keys, limit = 2000, 4 << 20
	val := strings.Repeat("v", 1000)
	f := viewedFront{Front: newSpillingFront(t, t.TempDir(), limit), t: t}
	defer f.Close()
	f.sp = f.AddSpace(0, nil, 0)
	f.write(keys, val)
	before := f.Live()
	w := f.BeginSparseView([]*Space{f.sp}, 10)
	commitCheckpoint(f.Front)
	f.evictClean()
	if err := w.Err(); err != nil {
		t.Fatalf("the view has failed although no key has changed: %v", err)
	}
	if got := f.Live() - f.Spilled(); got > before/10 || f.Spilled() != 0 {
		t.Errorf("%d of %d bytes remain in memory, and %d count as spilled entries; want few and none", got, before, f.Spilled())
	}
	for i := range keys {
		wantInView(t, f.Front, w, f.sp, number(i), val)
	}
	w.End()
	drain(t, f.Front, math.MaxInt64)
	if f.HasSpill() || f.Spilled() != 0 {
		t.Errorf("the spill file is open after the view, with %d bytes of entries", f.Spilled())
	}
}

// A checkpoint can remove a range from the store without a change of each key in the front.
func TestViewIgnoresAbsencesInALaterStore(t *testing.T) {
	f := newViewedFront(t, nil)
	w := f.view()
	defer w.End()
	commitCheckpoint(f.Front)
	l := locate(f.Front, f.sp, number(1))
	if err := f.Fill(&l, Item{Tombstone: true}, 0); err != nil {
		t.Fatal(err)
	}
	wantInView(t, f.Front, w, f.sp, number(1), "")
	w.Range(f.sp, l.Slot, 0, 10, func(r Record) { t.Errorf("the view emits %+v, which would hide a key of its snapshot", r) })
}
