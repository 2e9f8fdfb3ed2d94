package keyspace

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

// fillDatabase writes n keys with values of the given size to a database.
func (h *testKeyspace) fillDatabase(db, n, size int) {
	h.write(func(tx *Tx) {
		for i := range n {
			tx.Put(db, fmt.Append(nil, "key:", i), Entry{Kind: value.String, Value: make([]byte, size)})
		}
	})
}

// The size that a reopened keyspace measures equals the size that was tracked while the data was written, also if the
// data changes before and during the count.
func TestMeasuredSizeEqualsTrackedSize(t *testing.T) {
	tracked, measured := open(t, vfs.NewMem()), open(t, vfs.NewMem())
	defer tracked.close()
	defer func() { measured.close() }()
	both := func(do func(h *testKeyspace)) {
		do(tracked)
		do(measured)
	}
	wantClose := func(accuracy front.Accuracy, tolerance float64) {
		t.Helper()
		got, want := measured.DatabaseSize(0), tracked.DatabaseSize(0)
		if off := float64(got.Bytes)/float64(want.Bytes) - 1; got.Accuracy != accuracy || max(off, -off) > tolerance {
			t.Fatalf("got %+v, want %d bytes with accuracy %d", got, want.Bytes, accuracy)
		}
	}
	measure := func(accuracy front.Accuracy, betweenSteps func()) {
		t.Helper()
		if err := measured.MeasureDatabase(0, accuracy, func() bool { betweenSteps(); return true }); err != nil {
			t.Fatal(err)
		}
	}
	both(func(h *testKeyspace) {
		h.fillDatabase(0, 3*measureStep, 100)
		h.fillDatabase(1, 10, 5000)
		h.checkpoint()
	})
	measured.reopen()
	measured.WatchSizes([]int{0})
	if s := measured.DatabaseSize(0); s.Accuracy != front.Unmeasured {
		t.Fatalf("before the measurement: %+v", s)
	}
	measure(front.Extrapolated, func() {})
	wantClose(front.Extrapolated, 0.02)
	if got := measured.WatchedBytes(0); got != 0 {
		t.Errorf("an estimate of %d bytes would be enforced", got)
	}

	both(func(h *testKeyspace) {
		h.set("large", strings.Repeat("v", 3<<20), 0)
		h.set("timed", strings.Repeat("v", 5000), 1<<50)
		h.checkpoint()
		h.del("key:1")
		h.set("key:2", "shorter", 0)
	})
	measure(front.Counted, func() {})
	wantClose(front.Counted, 0)
	if got, want := measured.WatchedBytes(0), measured.DatabaseSize(0).Bytes; got != want {
		t.Errorf("the watched size is %d, want %d", got, want)
	}

	size := 100
	measure(front.Counted, func() {
		size += 100
		both(func(h *testKeyspace) {
			h.fillDatabase(0, 3*measureStep, size)
			h.checkpoint()
		})
	})
	wantClose(front.Counted, 0)
}

func TestRestrictedVictimsStayInTheirDatabase(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	for db := range 3 {
		h.fillDatabase(db, 500, 100)
	}
	check := func(state string) {
		for _, prefer := range []Preference{LeastRecent, LeastFrequent, AnyKey} {
			v, rule := h.NewVictims(rand.New(rand.NewPCG(1, 2)).Uint64), EvictionRule{Prefer: prefer, Samples: 5}
			v.RestrictTo(1)
			sampled, _, err := v.Choose(rule, 1<<20, 50)
			if err != nil {
				t.Fatal(err)
			}
			swept, err := v.NewHand().Next(rule, 0.5, 1<<20, 50)
			if err != nil || len(sampled) == 0 || len(swept.Keys) == 0 {
				t.Fatalf("%s, preference %d: %d and %d keys, %v", state, prefer, len(sampled), len(swept.Keys), err)
			}
			for _, k := range append(sampled, swept.Keys...) {
				if k.DB != 1 {
					t.Fatalf("%s, preference %d: chose a key of database %d", state, prefer, k.DB)
				}
			}
		}
	}
	check("before a checkpoint")
	h.checkpoint()
	check("in memory")
	h.evictAll()
	check("on disk")
}
