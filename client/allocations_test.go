package client

import (
	"math"
	"testing"
	"time"
)

// Calls on the request path allocate little. The limits include the underlying Redis library, and contexts with their timers. The race
// detector adds some allocations.
func TestAllocations(t *testing.T) {
	s := sharedServer(t, 0)
	db := connect(t, s)
	remote := NewCache[string](db, "allocations:", Keep{Fresh: time.Hour})
	near := NewCache[string](db, "allocations:near:", Keep{Fresh: time.Hour, Near: 10})
	load := constLoader("value")
	lock := db.Mutex("allocations:lock")
	for _, x := range []struct {
		name      string
		maxAllocs float64
		do        func() error
	}{
		{"Get from the server", 20, func() error { _, err := remote.Get(t.Context(), "id", load); return err }},
		{"Get of a near value", 0, func() error { _, err := near.Get(t.Context(), "id", load); return err }},
		{"TryLock and Unlock", 32, func() error {
			l, err := lock.TryLock(t.Context())
			if err == nil {
				err = l.Unlock()
			}
			return err
		}},
	} {
		// Connections are opened lazily or in the background, and each allocates about 4000 times. This DB has at most eight, so
		// the cheapest round includes none.
		got := math.Inf(1)
		for range 10 {
			got = min(got, testing.AllocsPerRun(50, func() {
				if err := x.do(); err != nil {
					t.Fatal(err)
				}
			}))
		}
		t.Logf("%s: %v allocations", x.name, got)
		if got > x.maxAllocs {
			t.Errorf("%s: %v allocations, want at most %v", x.name, got, x.maxAllocs)
		}
	}
}
