package vectors

import (
	"cmp"
	"math"
	"os"
	"reflect"
	"slices"
	"testing"
)

func TestClusteredVectorsAreIndependentOfTheSet(t *testing.T) {
	set, mixture := Clustered(100, 20, 3, 7), NewMixture(20, 7)
	vector := make([]float32, 20)
	for i := range set.Len() {
		mixture.Vector(vector, i)
		if !slices.Equal(vector, set.Vector(i)) {
			t.Fatalf("vector %d is %v alone, and %v in a set", i, vector, set.Vector(i))
		}
		if length := squaredDistance(vector, make([]float32, 20), 2); math.Abs(float64(length)-1) > 1e-5 {
			t.Fatalf("vector %d has the squared length %v, want 1", i, length)
		}
	}
	if slices.Equal(set.Query(0), set.Vector(0)) {
		t.Error("the first query equals the first base vector")
	}
}

func TestTruthAgreesWithSorting(t *testing.T) {
	const k = 10
	set, dir := Clustered(300, 20, 5, 1), t.TempDir()
	filters := []func(int) bool{nil, func(i int) bool { return i%2 == 0 }, func(i int) bool { return i%2 == 1 }, func(i int) bool { return i < 3 }}
	for f, keep := range filters {
		var want [][]int
		for q := range set.NumQueries() {
			similarity := func(i int) (sum float64) {
				for j, x := range set.Vector(i) {
					sum += float64(x) * float64(set.Query(q)[j])
				}
				return sum
			}
			sorted := set.candidates(keep)
			slices.SortFunc(sorted, func(a, b int) int { return cmp.Compare(similarity(b), similarity(a)) })
			want = append(want, sorted[:min(k, len(sorted))])
		}
		for _, source := range []string{"computed", "cached"} {
			got, err := set.CachedTruth(dir, k, keep)
			if err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("filter %d, %s: got %v, %v; want %v", f, source, got, err, want)
			}
		}
	}
	if files, err := os.ReadDir(dir); len(files) != len(filters) {
		t.Errorf("the cache has %d files (%v), want %d", len(files), err, len(filters))
	}
}

func TestRecall(t *testing.T) {
	// A duplicate counts once, a result beyond the first two does not count, and the last query has no results.
	truth, found := [][]int{{1, 2}, {3, 4}, {5, 6}, {7, 8}}, [][]int{{2, 1}, {3, 3}, {0, 5, 6}}
	if got := Recall(truth, found); got != 0.5 {
		t.Errorf("got %v, want 0.5", got)
	}
}
