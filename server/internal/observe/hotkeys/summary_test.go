package hotkeys

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// TestSummaryFindsWhatIsUsedMost among many more keys than it has room for, and says of none that it is used more than it is.
func TestSummaryFindsWhatIsUsedMost(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(3, 3))
	zipf := rand.NewZipf(random, 1.2, 1, 1<<20)
	const room, most, uses = 128, 16, 300_000
	s, exact := newSummary(room), map[string]uint64{}
	for range uses {
		key, n := fmt.Sprint(zipf.Uint64()), 1+random.Uint64N(3)
		s.add(0, []byte(key), n)
		exact[key] += n
	}
	if len(s.heap) != room || len(s.byKey) != room {
		t.Fatalf("it keeps %d and %d keys", len(s.heap), len(s.byKey))
	}
	for i, c := range Merge(most, s.counts()) {
		if c.Key != fmt.Sprint(i) || c.Least > exact[c.Key] || c.Least < exact[c.Key]*9/10 {
			t.Errorf("place %d is %s with at least %d; it has %d", i, c.Key, c.Least, exact[c.Key])
		}
	}
}

// TestSamplerTakesItsPart, and everything where it is to.
func TestSamplerTakesItsPart(t *testing.T) {
	t.Parallel()
	for _, part := range []float64{1, 0.5, 0.01} {
		var s sampler
		s.drawSkip(part)
		const n = 1_000_000
		taken := 0
		for range n {
			if s.next(part) {
				taken++
			}
		}
		if got := float64(taken) / n; got < part*0.95 || got > part*1.05 {
			t.Errorf("of a part of %g it takes %g", part, got)
		}
	}
}
