package topk

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/larder-db/larder/engine/value/bloom"
)

// TestFrequent: of a stream in which a few items come often, those are found, with about their counts.
func TestFrequent(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	top, err := Create(&bloom.Bytes{}, 10, 60, 5, 0.9)
	if err != nil {
		t.Fatal(err)
	}
	came := map[string]uint32{}
	for range 200_000 {
		item := fmt.Sprint("rare", r.IntN(100_000))
		if r.IntN(2) == 0 {
			item = fmt.Sprint("often", r.IntN(10))
		}
		came[item]++
		if _, err := top.Add([]byte(item), 1, r.Uint64); err != nil {
			t.Fatal(err)
		}
	}
	top.Save()
	if top, err = Open(top.store); err != nil {
		t.Fatal(err)
	}
	list := top.List()
	for i, s := range list {
		if n := came[string(s.Item)]; n < 1000 || s.Count > n || float64(s.Count) < 0.95*float64(n) {
			t.Errorf("%s came %d times, and is counted %d times", s.Item, n, s.Count)
		}
		if i > 0 && s.Count > list[i-1].Count {
			t.Error("the list is not in order")
		}
	}
	if len(list) != 10 {
		t.Errorf("%d items", len(list))
	}
}

// TestWear compares the drawn numbers with a draw for each time.
func TestWear(t *testing.T) {
	const tries = 40_000
	r := rand.New(rand.NewPCG(3, 4))
	for _, x := range []struct {
		decay    float64
		count, n uint32
	}{{0.9, 5, 10}, {0.9, 20, 100}, {0.5, 3, 8}, {1, 7, 10}, {1, 10, 7}, {0.999, 2, 3}, {0.9, 1000, 100_000}} {
		top := &Top{Decay: x.decay}
		var ours, theirs [2]float64
		for range tries {
			count, left := top.applyDecay(x.count, x.n, r.Uint64)
			ours[0] += float64(count)
			ours[1] += float64(left)
			if x.count == 1000 {
				theirs = [2]float64{1000 * tries, 0} // nothing wears so much down
				continue
			}
			count, left = x.count, x.n
			for ; left > 0; left-- {
				if r.Float64() < math.Pow(x.decay, float64(count)) {
					if count--; count == 0 {
						break
					}
				}
			}
			theirs[0] += float64(count)
			theirs[1] += float64(left)
		}
		for i := range ours {
			if got, want := ours[i]/tries, theirs[i]/tries; math.Abs(got-want) > 0.1 {
				t.Errorf("%v: %g, not %g", x, got, want)
			}
		}
	}
}
