package vector

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/vectors"
	"github.com/larder-db/larder/search/budget"
)

// checkRecall compares approximate searches with exact ones, which TestModel covers.
func checkRecall(t *testing.T, f *fixture, set *vectors.Set, req Request) {
	t.Helper()
	hits, total, calls := 0, 0, 0
	for q := range set.NumQueries() {
		req.Vector, req.Exact = set.Query(q), true
		want, _ := f.search(req, nil)
		req.Exact = false
		got, n := f.search(req, nil)
		total, calls = total+len(want), calls+n
		for _, neighbor := range got {
			if slices.Contains(want, neighbor) {
				hits++
			}
		}
	}
	recall := float64(hits) / float64(total)
	t.Logf("recall %.3f", recall)
	if !(recall >= 0.95) || calls > 2*total {
		t.Errorf("recall %.3f with %d exact distances, want at least 0.95 with at most %d", recall, calls, 2*total)
	}
}

func TestRecall(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	set := vectors.Clustered(long.Or(50_000, 6000), 12, 100, 1)
	order := make([]int, set.Len())
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return slices.Compare(set.Vector(a), set.Vector(b)) })
	allow := roaring.New()
	for id := 0; id < set.Len(); id += 100 {
		allow.AddInt(id)
	}

	t.Run("sorted", func(t *testing.T) {
		f := newFixture(t, Spec{Dim: set.Dim, Metric: Cosine})
		f.fill(set.Len(), func(i int) []float32 { return set.Vector(order[i]) })
		checkRecall(t, f, set, Request{K: 10})
		checkRecall(t, f, set, Request{K: 10, Allow: allow})
		checkRecall(t, f, set, Request{Radius: 0.1, Epsilon: 0.01})
		// Replace every vector.
		f.fill(set.Len(), set.Vector)
		checkRecall(t, f, set, Request{K: 10})
	})
	t.Run("unequal norms", func(t *testing.T) {
		f, rng := newFixture(t, Spec{Dim: set.Dim, Metric: IP}), rand.New(rand.NewPCG(1, 1))
		f.fill(set.Len(), func(i int) []float32 {
			v, norm := slices.Clone(set.Vector(i)), float32(math.Exp(rng.NormFloat64()/2))
			for d := range v {
				v[d] *= norm
			}
			return v
		})
		checkRecall(t, f, set, Request{K: 10})
	})
}

func TestIdenticalVectors(t *testing.T) {
	f, v := newFixture(t, Spec{Dim: 3}), []float32{1, 2, 3}
	f.fill(MaxExactLen+1000, func(int) []float32 { return v })
	if got, calls := f.search(Request{Vector: v, K: 10}, nil); len(got) != 10 || calls > 10+baseTies {
		t.Errorf("got %d results from %d exact distances, want 10 from at most %d", len(got), calls, 10+baseTies)
	}
	if got, _ := f.search(Request{Vector: v, K: 2, Exact: true}, nil); !slices.Equal(got, []Neighbor{{0, 0}, {1, 0}}) {
		t.Errorf("got %v, want the IDs 0 and 1", got)
	}
	if got, _ := f.search(Request{Vector: v}, nil); len(got) != f.index.Len() {
		t.Errorf("got %d vectors in range, want %d", len(got), f.index.Len())
	}
}

func TestMaxDim(t *testing.T) {
	f := newFixture(t, Spec{Dim: MaxDim, Metric: IP})
	f.fill(5, func(i int) []float32 { return slices.Repeat([]float32{float32(i - 2)}, MaxDim) })
	req := Request{Vector: f.vectors[4], K: 1}
	if got, _ := f.search(req, nil); !slices.Equal(got, f.bruteForce(req, nil)) {
		t.Errorf("got %v, want %v", got, f.bruteForce(req, nil))
	}
}

// newLine returns an index of n points on a line.
func newLine(t *testing.T, n int) *fixture {
	f := newFixture(t, Spec{Dim: 2})
	f.fill(n, func(i int) []float32 { return []float32{float32(i), 1} })
	return f
}

func TestTinyFilterReadsNoPartition(t *testing.T) {
	f := newLine(t, 2000)
	f.reopen()
	f.cache.SetLimit(20_000)
	got, _ := f.search(Request{Vector: []float32{0, 1}, K: 2, Allow: roaring.BitmapOf(3, 1000, 1999, 5000)}, nil)
	if want := []Neighbor{{3, 9}, {1000, 1e6}}; !slices.Equal(got, want) || f.cache.Bytes() != 0 {
		t.Errorf("got %v with %d bytes cached, want %v with none", got, f.cache.Bytes(), want)
	}
}

func TestSearchErrors(t *testing.T) {
	f := newLine(t, 300)
	var smallPool budget.Pool
	smallPool.SetLimit(1)
	errDistance := errors.New("no document")
	req := Request{Vector: []float32{0, 0}, K: 10, Distance: func(uint32) (float64, bool, error) { return 0, false, errDistance }}
	for want, b := range map[error]*budget.Budget{
		budget.ErrMemory:  budget.New(&smallPool, time.Time{}, nil),
		budget.ErrTimeout: budget.New(nil, time.Unix(1, 0), nil),
		errDistance:       {},
	} {
		if _, err := f.index.Search(f.db, req, b); !errors.Is(err, want) || b.Used() != 0 {
			t.Errorf("got %v with %d bytes in use, want %v with none", err, b.Used(), want)
		}
	}
	for _, req.Vector = range [][]float32{{1}, {1, float32(math.NaN())}} {
		if _, err := f.index.Search(f.db, req, &budget.Budget{}); err == nil || err == errDistance {
			t.Errorf("Search for %v: got %v, want an error about the vector", req.Vector, err)
		}
		if err := f.index.Writer(nil).Put(1, req.Vector); err == nil {
			t.Errorf("Put accepted %v", req.Vector)
		}
	}
}

func TestScanKeepsHotPartitionsCached(t *testing.T) {
	const limit = 20_000
	f := newLine(t, 4000)
	f.reopen()
	f.cache.SetLimit(limit)
	for range 3 {
		f.search(Request{Vector: []float32{2000, 1}, K: 100}, nil)
	}
	hot := slices.Clone(f.cache.resident)
	f.search(Request{Vector: []float32{0, 1}, Radius: math.Inf(1)}, nil)
	evicted := slices.ContainsFunc(hot, func(e *cacheEntry) bool { return e.content.Load() == nil })
	if len(hot) == 0 || evicted || f.cache.Bytes() > limit {
		t.Errorf("%d hot partitions, evicted: %v; %d bytes cached, want at most %d", len(hot), evicted, f.cache.Bytes(), limit)
	}
	// A new working set replaces the old one.
	for range 50 {
		f.search(Request{Vector: []float32{3999, 1}, K: 1}, nil)
	}
	last := f.index.key(nil, locationKey, 3999)
	id, _, err := readLocation(f.db, last)
	must(t, err)
	if a, _ := (&Writer{next: f.index}).find(id); f.index.partition(a).cached.content.Load() == nil {
		t.Error("a partition is not cached after 50 uses")
	}
}

// TestCorruptRecords damages one record at a time. Operations may succeed or return ErrCorrupt, but must not panic.
func TestCorruptRecords(t *testing.T) {
	f, rng := newLine(t, 200), rand.New(rand.NewPCG(1, 1))
	it, err := f.db.NewIter(nil)
	must(t, err)
	defer it.Close()
	detected := 0
	for it.First(); it.Valid(); it.Next() {
		if it.Key()[len(testPrefix)] == locationKey[0] && it.Key()[len(it.Key())-1] > 0 {
			continue
		}
		for damage := range long.Or(200, 10) {
			b, value := f.db.NewIndexedBatch(), slices.Clone(it.Value())
			switch damage {
			case 0:
				must(t, b.Delete(it.Key(), nil))
			case 1, 2:
				must(t, b.Set(it.Key(), value[:rng.IntN(len(value))], nil))
			default:
				value[rng.IntN(len(value))] = byte(rng.Uint32())
				must(t, b.Set(it.Key(), value, nil))
			}
			if err := exercise(b, f.index.spec); errors.Is(err, ErrCorrupt) {
				detected++
			} else if err != nil {
				t.Errorf("damaged %q: got %v, want ErrCorrupt", it.Key(), err)
			}
			must(t, b.Close())
		}
	}
	if detected == 0 {
		t.Error("no damage was detected")
	}
}

// exercise opens, searches and modifies the index in b.
func exercise(b kv.Batch, spec Spec) error {
	x, err := Open(b, []byte(testPrefix), spec, NewCache())
	if err != nil {
		return err
	}
	req := Request{Vector: []float32{0, 0}, K: 1000, Distance: func(uint32) (float64, bool, error) { return 0, true, nil }}
	if _, err := x.Search(b, req, &budget.Budget{}); err != nil {
		return err
	}
	w := x.Writer(b)
	for id := range uint32(100) {
		if err := w.Put(id, []float32{200, float32(id)}); err != nil {
			return err
		}
	}
	_, err = w.Finish()
	return err
}

func TestMergerConcatenatesInBothDirections(t *testing.T) {
	m, err := Merger.Merge(nil, []byte("c"))
	must(t, err)
	must(t, errors.Join(m.MergeNewer([]byte("defgh")), m.MergeOlder([]byte("ab")), m.MergeNewer([]byte("i"))))
	got, closer, err := m.Finish(true)
	must(t, err)
	if string(got) != "abcdefghi" {
		t.Errorf("got %q, want abcdefghi", got)
	}
	must(t, closer.Close())
}
