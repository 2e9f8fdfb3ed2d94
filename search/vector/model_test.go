package vector

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/internal/test/long"
)

// distributions generate one element of a vector of the given class.
var distributions = []struct {
	name    string
	element func(rng *rand.Rand, class int) float64
}{
	{"clusters", func(rng *rand.Rand, class int) float64 { return float64(class) + rng.NormFloat64() }},
	{"ties", func(rng *rand.Rand, class int) float64 { return float64(class % 3 * (rng.IntN(3) - 1)) }},
	{"offset", func(rng *rand.Rand, _ int) float64 { return 1e4 + rng.Float64() }},
	{"extremes", func(rng *rand.Rand, class int) float64 {
		return []float64{0, 1e-44, 1e-20, 1, 1e20, math.MaxFloat32}[class%6] * (2*rng.Float64() - 1)
	}},
}

// A model applies random operations to an index, and compares searches with brute force.
type model struct {
	*fixture
	rng     *rand.Rand
	maxID   int
	element func(rng *rand.Rand, class int) float64
}

func (m *model) randomVector() []float32 {
	v, class := make([]float32, m.index.spec.Dim), m.rng.IntN(12)
	for i := range v {
		v[i] = float32(m.element(m.rng, class))
	}
	return v
}

func (m *model) randomIDs(n int) *roaring.Bitmap {
	ids := roaring.New()
	for range n {
		ids.AddInt(m.rng.IntN(m.maxID + 10))
	}
	return ids
}

// mutate makes n random changes, of which the given fraction are deletes.
func (m *model) mutate(n int, deletes float64) {
	for n > 0 {
		size := min(n, []int{1, 5, 300}[m.rng.IntN(3)])
		n -= size
		m.write(func() {
			for range size {
				if id := uint32(m.rng.IntN(m.maxID)); m.rng.Float64() < deletes {
					m.remove(id)
				} else {
					m.put(id, m.randomVector())
				}
			}
		})
	}
}

func (m *model) checkSearch(v view) {
	rng := m.rng
	req := Request{Vector: m.randomVector(), K: []int{1, 10, 10, 100, 1_000_000}[rng.IntN(5)], Exact: rng.IntN(3) > 0}
	if stored := v.vectors[uint32(rng.IntN(m.maxID))]; stored != nil && rng.IntN(2) == 0 {
		req.Vector = stored
	}
	if rng.IntN(2) == 0 {
		req.Allow = m.randomIDs([]int{0, 1, 20, m.maxID}[rng.IntN(4)])
	}
	if rng.IntN(3) == 0 {
		req.Deny = m.randomIDs(m.maxID / 5)
	}
	hidden := []func(uint32) bool{nil, nil, func(id uint32) bool { return id%3 == 0 }, func(id uint32) bool { return id%97 != 0 }}[rng.IntN(4)]
	want := v.bruteForce(req, hidden)
	if len(want) > 0 && rng.IntN(3) == 0 {
		req.K, req.Radius, req.Epsilon = 0, want[len(want)-1].Distance, 0.01
		want = v.bruteForce(req, hidden)
	}
	got, _ := v.search(req, hidden)
	ok := slices.Equal(got, want)
	if !req.Exact && len(v.vectors) > MaxExactLen {
		ok = slices.IsSortedFunc(got, CompareNeighbors) && (len(got) == len(want) || req.K == 0 && len(got) < len(want))
	}
	if !ok {
		m.t.Fatalf("K %d, radius %g, exact %v: got %d results %v, want %d results %v",
			req.K, req.Radius, req.Exact, len(got), got[:min(len(got), 10)], len(want), want[:min(len(want), 10)])
	}
}

func (m *model) run() {
	old := m.snapshot()
	// The index grows, churns, shrinks, becomes empty, and grows again.
	for _, deletes := range []float64{0, 0, 0.3, 0.95, 0.95, 1, 0} {
		m.cache.SetLimit([]int64{0, 0, 1, 20_000}[m.rng.IntN(4)])
		if deletes < 1 {
			m.mutate(m.maxID, deletes)
		} else {
			m.write(func() {
				for id := range m.maxID {
					m.remove(uint32(id))
				}
			})
		}
		if m.rng.IntN(3) == 0 {
			m.reopen()
		}
		for range long.Or(12, 4) {
			m.checkSearch(old)
			m.checkSearch(m.view)
		}
		m.checkInvariants()
		old = m.snapshot()
	}
}

func TestModel(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	for seed := range long.Shrink(long.Or(36, 12), 3) {
		distribution := distributions[seed%4]
		spec := Spec{Metric: Metric(seed % 3), Dim: []int{3, 17, 1, 2, 40}[seed%5]}
		t.Run(fmt.Sprintf("%s/%s/%d", distribution.name, MetricNames[spec.Metric], spec.Dim), func(t *testing.T) {
			m := model{newFixture(t, spec), rand.New(rand.NewPCG(uint64(seed), 0)), 500, distribution.element}
			// Large runs split groups and search approximately.
			if seed == 0 || seed >= 24 {
				m.maxID = long.Or(9000, 5500)
			}
			m.run()
		})
	}
}

func TestSearchesDuringWrites(t *testing.T) {
	m := model{newFixture(t, Spec{Dim: 8}), rand.New(rand.NewPCG(1, 0)), 600, distributions[0].element}
	m.cache.SetLimit(15_000)
	var searches sync.WaitGroup
	defer searches.Wait()
	for range 20 {
		m.mutate(100, 0.2)
		v, req := m.snapshot(), Request{Vector: m.randomVector(), K: 50}
		searches.Go(func() {
			want := v.bruteForce(req, nil)
			for range 10 {
				if got, _ := v.search(req, nil); !slices.Equal(got, want) {
					t.Errorf("got %v, want %v", got, want)
				}
			}
		})
	}
}
