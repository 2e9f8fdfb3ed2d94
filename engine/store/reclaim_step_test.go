package store

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// settledUsage waits for the store's background work, and returns its estimate.
func (f *directFixture) settledUsage() Usage {
	f.tb.Helper()
	synctest.Wait()
	records := int64(0)
	for _, value := range f.values {
		if value != nil {
			records++
		}
	}
	u, ok := f.store.Usage(records)
	if !ok || !u.Settled || u.Index != f.index {
		f.tb.Fatalf("usage %+v (%t) of an idle store at index %d", u, ok, f.index)
	}
	return u
}

// The garbage that deletions in one range leave is estimated, and is freed by rewriting little more than that range. A
// view keeps its records.
func TestCompactDeletionsRewritesOneRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, size = 12_000, 100
		ctx := context.Background()
		f := newDirectFixture(t, Options{FS: vfs.NewMem(), Dir: "db", TableSize: 64 << 10, BaseLevelSize: 1 << 20}, keys)
		s := f.store
		s.SetCrowded(keys * size / 8)
		for range 2 { // the first checkpoint makes the namespace large
			f.checkpoint(nil, func(i int) ([]byte, bool) { return noise(i, 1, size), true })
			if err := s.Reclaim(ctx); err != nil {
				t.Fatal(err)
			}
		}
		before := f.settledUsage()
		if before.Garbage() > before.Live()/50 || before.Expansion < 1 || before.Expansion > 1.4 {
			t.Fatalf("usage after a full compaction: %+v", before)
		}
		deleted := int64(0)
		deleteHalfOf := func(part uint16) {
			f.checkpoint(nil, func(i int) ([]byte, bool) {
				p := f.keys[i].Position
				if i%100 == 1 { // new values everywhere
					return noise(i, f.index, size), true
				}
				chosen := p.Namespace == 0 && p.Slot/(slotCount/tableRanges) == part && i%2 == 0
				if chosen {
					deleted++
				}
				return nil, chosen
			})
		}
		deleteHalfOf(5)
		freed := before.Live() * deleted / keys
		if u := f.settledUsage(); u.Garbage() < freed || u.Garbage() > 2*freed || u.Live() > before.Live()-freed/2 {
			t.Fatalf("usage after deleting %d of %d bytes: %+v", freed, before.Live(), u)
		}
		written := s.Metrics().BytesWritten
		for _, want := range []bool{true, false} {
			if compacted, err := s.CompactDeletions(ctx); compacted != want || err != nil {
				t.Fatalf("CompactDeletions = %t, %v; want %t", compacted, err, want)
			}
		}
		if written = s.Metrics().BytesWritten - written; written > before.Live()/10 {
			t.Errorf("the step wrote %d bytes of a store of %d", written, before.Live())
		}
		if u := f.settledUsage(); u.Garbage() > freed*3/4 {
			t.Errorf("%d bytes of garbage are left of the %d that were deleted", u.Garbage(), freed)
		}

		view, err := s.View()
		if err != nil {
			t.Fatal(err)
		}
		defer view.Close()
		viewed := slices.Clone(f.values)
		deleteHalfOf(6)
		synctest.Wait()
		if compacted, err := s.CompactDeletions(ctx); !compacted || err != nil {
			t.Fatalf("CompactDeletions = %t, %v under a view", compacted, err)
		}
		f.verify()
		for i, k := range f.keys {
			if value, _, err := view.Get(k.Position, k.Key, nil); !slices.Equal(value, viewed[i]) || err != nil {
				t.Fatalf("the view has %x (%v) for %s, want %x", value, err, k.Key, viewed[i])
			}
		}
	})
}

// CompactNext frees garbage that no deletion points to, a part at a time.
func TestCompactNextCyclesThroughTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newDirectFixture(t, Options{FS: vfs.NewMem(), Dir: "db", TableSize: 16 << 10, BaseLevelSize: 4 << 20}, 3000)
		for range 2 {
			f.checkpoint(nil, func(i int) ([]byte, bool) { return noise(i, f.index, 100), true })
		}
		if u := f.settledUsage(); u.Garbage() < u.Live()*9/10 {
			t.Fatalf("usage after overwriting everything: %+v", u)
		}
		steps := 0
		for wrapped := false; !wrapped; steps++ {
			var err error
			if wrapped, err = f.store.CompactNext(context.Background()); err != nil || steps > 100 {
				t.Fatalf("step %d: %v", steps, err)
			}
		}
		if u := f.settledUsage(); u.Garbage() > u.Live()/20 || steps < 3 {
			t.Errorf("usage after a cycle of %d steps: %+v", steps, u)
		}
		f.verify()
	})
}
