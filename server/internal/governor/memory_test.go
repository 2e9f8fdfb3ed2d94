package governor

import (
	"math/rand/v2"
	"testing"
)

func TestUsefulCache(t *testing.T) {
	for _, c := range []struct {
		name   string
		budget int64
		data   StoredData
		want   int64
	}{
		{"pointers that fit", 224 * mb, StoredData{mb, 40 * mb, 1000 * mb}, 53 * mb},
		{"pointers that fit in part", 224 * mb, StoredData{5 * mb, 200 * mb, 5000 * mb}, 112 * mb},
		{"pointers far beyond memory", 224 * mb, StoredData{25 * mb, 1000 * mb, 25000 * mb}, 75 * mb},
		{"inline values", 224 * mb, StoredData{2 * mb, 250 * mb, 250 * mb}, 6 * mb},
		{"a billion keys", 16384 * mb, StoredData{1000 * mb, 100_000 * mb, 100_000 * mb}, 3000 * mb},
		{"the front keeps its minimum", 12 * mb, StoredData{25 * mb, 1000 * mb, 1000 * mb}, 4 * mb},
	} {
		if got := UsefulCacheSize(c.budget, c.data); got != c.want {
			t.Errorf("%s: %d MB, want %d", c.name, got/mb, c.want/mb)
		}
	}
}

// In a small container, the fronts leave room for the heap and the rest of the process.
func TestLittleMemoryIsDivided(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ machine, maxmemory, front, heap int64 }{
		{64 * mb, 38 * mb, 20 * mb, 20 * mb},
		{64 * mb, 1000 * mb, MinFront, MinHeap},
		{1 << 40, 800 * mb, 650 * mb, 228 * mb},
		{0, 800 * mb, 650 * mb, 228 * mb},
		{1 << 40, 0, 0, 0},
	} {
		front, _ := Budgets(c.maxmemory, c.machine)
		if heap := HeapLimit(c.maxmemory, c.machine); front != c.front || heap != c.heap {
			t.Errorf("maxmemory %d MB of %d: %d MB for data, %d for the heap", c.maxmemory/mb, c.machine/mb, front/mb, heap/mb)
		}
	}
}

// TestSharesAddUp divides random budgets among random uses.
func TestSharesAddUp(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(7, 7))
	for range 2000 {
		budget := int64(8<<20) << random.IntN(14)
		used := make([]int64, 1+random.IntN(64))
		for i := range used {
			if random.IntN(3) > 0 {
				used[i] = random.Int64N(4 * budget / int64(len(used)))
			}
		}
		list, sum := Shares(budget, used), int64(0)
		for i, s := range list {
			sum += s
			if floor := budget / int64(len(used)) / ShareFloorDivisor; s < floor-1 {
				t.Fatalf("of %d a shard of %d that uses %d gets %d, less than the floor %d", budget, len(used), used[i], s, floor)
			}
		}
		if rounding := int64(2 * len(used)); sum > budget+rounding || sum < budget-rounding-budget/1e6 {
			t.Fatalf("shares of %d, used %v: %v add up to %d", budget, used, list, sum)
		}
	}
	if list := Shares(1000, []int64{4000}); list[0] != 1000 {
		t.Errorf("the only shard gets %d of 1000", list[0])
	}
}
