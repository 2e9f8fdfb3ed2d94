package tdigest

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/internal/test/long"
)

func ones(values []float64) []Node {
	list := make([]Node, len(values))
	for i, v := range values {
		list[i] = Node{v, 1}
	}
	return list
}

// TestPrecision compares estimates with a million values, which come in any order.
func TestPrecision(t *testing.T) {
	long.Costly(t, "adds a million values of each distribution")
	r := rand.New(rand.NewPCG(1, 2))
	for name, draw := range map[string]func() float64{
		"even": r.Float64, "normal": r.NormFloat64, "exponential": r.ExpFloat64, "same": func() float64 { return 7 },
		"falling": func() func() float64 { n := 0.0; return func() float64 { n--; return n } }(),
	} {
		t.Run(name, func(t *testing.T) {
			var whole bloom.Bytes
			d := Create(&whole, 100)
			values := make([]float64, 1_000_000)
			for i := range values {
				values[i] = draw()
			}
			for some := range slices.Chunk(values, 777) {
				if err := d.Add(ones(some)); err != nil {
					t.Fatal(err)
				}
			}
			slices.Sort(values)
			d, err := Open(&whole)
			if err != nil {
				t.Fatal(err)
			}
			e := d.Estimate()
			if len(e.nodes) > d.Capacity()/3 || d.Count() != int64(len(values)) {
				t.Errorf("%d nodes for %d values", len(e.nodes), d.Count())
			}
			below := func(v float64) float64 {
				from, _ := slices.BinarySearch(values, v)
				to, _ := slices.BinarySearch(values, math.Nextafter(v, math.Inf(1)))
				return float64(from+to) / 2 / float64(len(values))
			}
			for _, share := range []float64{0, 0.0001, 0.01, 0.1, 0.3, 0.5, 0.7, 0.9, 0.99, 0.9999, 1} {
				allowed := 0.0002 + share*(1-share)*0.08
				v := e.Quantile(share)
				from, _ := slices.BinarySearch(values, v)
				to, _ := slices.BinarySearch(values, math.Nextafter(v, math.Inf(1)))
				if n := float64(len(values)); float64(from)/n > share+allowed || float64(to)/n < share-allowed {
					t.Errorf("the quantile of %g is %g, which is that of %g to %g", share, v, float64(from)/n, float64(to)/n)
				}
				exact := values[min(int(share*float64(len(values))), len(values)-1)]
				if got, want := e.Below(exact)/e.Count(), below(exact); math.Abs(got-want) > allowed {
					t.Errorf("%g has %g below it, not %g", exact, got, want)
				}
			}
			sum := 0.0
			for _, v := range values[100_000:900_000] {
				sum += v
			}
			if got, want := e.Mean(0.1, 0.9), sum/800_000; math.Abs(got-want) > 0.002*(values[len(values)-1]-values[0]) {
				t.Errorf("the mean is %g, not %g", got, want)
			}
		})
	}
}

// TestExtremes: there is room and an answer for whatever numbers and weights a sketch can have.
func TestExtremes(t *testing.T) {
	for _, compression := range []uint32{1, 2, 100} {
		var whole bloom.Bytes
		d := Create(&whole, compression)
		nodes := ones([]float64{-math.MaxFloat64, math.MaxFloat64, -math.MaxFloat64, 0, math.SmallestNonzeroFloat64, 1, 2, 3, 4, 5, 6, 7, 8, 9})
		for range 2000 {
			if err := d.Add(nodes); err != nil {
				t.Fatal(err)
			}
		}
		for d.Count() < maxTotalWeight/2 {
			if err := d.Add(d.Nodes()); err != nil {
				t.Fatal(err)
			}
			if err := d.Add(nodes); err != nil {
				t.Fatal(err)
			}
		}
		before := slices.Clone(whole)
		if err := d.Add(d.Nodes()); !errors.Is(err, ErrOverflow) || !slices.Equal(before, whole) {
			t.Error("more values than can be counted", err)
		}
		d, err := Open(&whole)
		if err != nil {
			t.Fatal(err)
		}
		e := d.Estimate()
		last := math.Inf(-1)
		for i := range 101 {
			q := e.Quantile(float64(i) / 100)
			if !(q >= last) {
				t.Errorf("compression %d: the quantile %d %% is %g, after %g", compression, i, q, last)
			}
			last = q
			if n := e.Below(q); !(n >= 0 && n <= e.Count()) {
				t.Errorf("compression %d: %g of %g below %g", compression, n, e.Count(), q)
			}
		}
		if m := e.Mean(0, 1); math.IsNaN(m) || math.IsInf(m, 0) {
			t.Error("the mean is", m)
		}
	}
}
