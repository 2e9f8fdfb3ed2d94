package countmin

import (
	"fmt"
	"testing"

	"github.com/larder-db/larder/engine/value/bloom"
)

// TestDimensions freezes how large sketches are: replicas have to agree on it.
func TestDimensions(t *testing.T) {
	for _, x := range []struct {
		share, probability float64
		width, depth       uint64
	}{{0.001, 0.01, 2000, 7}, {0.5, 0.5, 4, 1}, {0.01, 0.125, 200, 3}, {0.3, 0.999, 7, 1}, {0.1, 1e-30, 20, 100}} {
		if width, depth := Dimensions(x.share, x.probability); width != x.width || depth != x.depth {
			t.Errorf("%v: %d × %d", x, width, depth)
		}
	}
}

// TestErrors: no count is too low, and few are much too high.
func TestErrors(t *testing.T) {
	k, err := Create(&bloom.Bytes{}, 2000, 7, UsualCell, 0)
	if err != nil {
		t.Fatal(err)
	}
	const items = 5000
	sum := int64(0)
	for i := range items {
		if _, err := k.Add(fmt.Append(nil, i), int64(i%10)); err != nil {
			t.Fatal(err)
		}
		sum += int64(i % 10)
	}
	high := 0
	for i := range items {
		n := k.Count(fmt.Append(nil, i))
		if n < int64(i%10) {
			t.Errorf("%d is counted %d times", i, n)
		}
		if n > int64(i%10)+sum/1000 {
			high++
		}
	}
	if k.Sum != sum || high > items/100 {
		t.Errorf("%d of %d, and %d of %d counts are too high", k.Sum, sum, high, items)
	}
}
