package engine

import (
	"fmt"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/race"
)

// TestDeferredReplayIsInvisible checks that an engine that defers commands while it replays the log after a crash gives the same replies
// and digests as one that never crashed, whichever operation accesses the data first (invariants E6 and E8).
func TestDeferredReplayIsInvisible(t *testing.T) {
	behind := 0
	for seed := range long.Or[uint64](4, 2) {
		w := newTwins(t, seed, []int{3000, 60, 800, 10}[seed])
		w.g.short = true
		for i := range long.Shrink(max(long.Or(24, 10)/race.Factor, 2), 2) {
			for range w.g.r.IntN(150) {
				w.apply()
			}
			if w.g.r.IntN(3) == 0 {
				w.checkpoint()
			}
			w.crash()
			if w.troubled.Behind() {
				behind++
			}
			what := "a crash"
			switch w.g.r.IntN(8) {
			case 0:
				if _, err := w.troubled.SettleSome(); err != nil {
					t.Fatal(err)
				}
			case 1:
				w.compareReads()
			case 2, 3:
				what = w.trouble()
			}
			for range w.g.r.IntN(20) {
				w.apply()
			}
			if w.g.r.IntN(2) == 0 {
				w.compare(fmt.Sprint(what, " in round ", i))
			}
		}
		w.compareReads()
		if err := w.troubled.Settle(); err != nil || w.troubled.Behind() {
			t.Errorf("deferred commands remain after Settle: %v", err)
		}
		w.plain.close()
		w.troubled.close()
	}
	if behind == 0 {
		t.Error("no command was deferred")
	}
}
