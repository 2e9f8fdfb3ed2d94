package governor

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestUsefulCache(t *testing.T) {
	for _, c := range []struct {
		name   string
		budget int64
		data   StoredData
		want   int64
	}{
		{"pointers that fit", 224 * mb, StoredData{mb, 40 * mb, 1000 * mb, 0, true}, 53 * mb},
		{"pointers that fit in part", 224 * mb, StoredData{5 * mb, 200 * mb, 5000 * mb, 0, true}, 112 * mb},
		{"pointers far beyond memory", 224 * mb, StoredData{25 * mb, 1000 * mb, 25000 * mb, 0, true}, 75 * mb},
		{"inline values", 224 * mb, StoredData{2 * mb, 250 * mb, 250 * mb, 0, true}, 6 * mb},
		{"a billion keys", 16384 * mb, StoredData{1000 * mb, 100_000 * mb, 100_000 * mb, 0, true}, 3000 * mb},
		{"direct lookups", 448 * mb, StoredData{60 * mb, 7000 * mb, 7000 * mb, 20 * mb, false}, 0},
		{"direct lookups of pointers", 224 * mb, StoredData{mb, 40 * mb, 1000 * mb, 0, false}, 0},
		{"indexes come first", 112 * mb, StoredData{60 * mb, 7000 * mb, 7000 * mb, 20 * mb, true}, 46 * mb},
		{"the front keeps its minimum", 12 * mb, StoredData{25 * mb, 1000 * mb, 1000 * mb, 0, true}, 4 * mb},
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

func TestIndexesComeFirst(t *testing.T) {
	t.Parallel()
	const share = 120 * mb
	greedy := ColdMemory{Filters: share, Ages: share, Locations: share}
	for _, c := range []struct {
		indexes int64
		want    ColdMemory
	}{
		{0, ColdMemory{Indexes: 90 * mb, Dictionaries: 15 * mb, Filters: 40 * mb, Ages: 15 * mb, Locations: 35 * mb}},
		{40 * mb, ColdMemory{Indexes: 90 * mb, Dictionaries: 15 * mb, Filters: 40 * mb, Ages: 10 * mb}},
		{85 * mb, ColdMemory{Indexes: 90 * mb, Dictionaries: 5 * mb, Filters: 5 * mb}},
	} {
		greedy.Indexes = c.indexes
		if got, _ := DivideShare(share, ColdKeys{Used: greedy, NeedAges: true, AllLocationsBytes: 100 * mb}); got != c.want {
			t.Errorf("with %d MB of indexes: got %+v, want %+v", c.indexes/mb, got, c.want)
		}
	}
}

// Each use takes what it wants, up to its limit. Once the limits have followed, all uses and the front fit into the share.
func TestShareIsNeverExceeded(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(8, 8))
	for range 2000 {
		share := int64(32*mb) << random.IntN(10)
		size := func() int64 { return random.Int64N(share >> random.IntN(6)) }
		want := ColdMemory{size(), size(), size(), size(), size(), size()}
		cold := ColdKeys{NeedAges: random.IntN(2) == 0, NeedHistory: random.IntN(2) == 0, AllLocationsBytes: want.Locations}
		var limits ColdMemory
		var front int64
		for range 8 {
			limits, front = DivideShare(share, cold)
			cold.Used = ColdMemory{min(want.Indexes, limits.Indexes), min(want.Dictionaries, limits.Dictionaries), min(want.Filters, limits.Filters),
				min(want.Ages, limits.Ages), min(want.History, limits.History), min(want.Locations, limits.Locations)}
		}
		if front+cold.Used.Total() != share || front < share/minFrontDivisor {
			t.Fatalf("share %d, wanted %+v: the front has %d beside %+v", share, want, front, cold.Used)
		}
	}
}

func TestConnectionCharge(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct{ maxmemory, bytes, want int64 }{{16 * mib, mib, 0}, {4096 * mib, 60 * mib, 0}, {320 * mib, 60 * mib, 80 * mib}} {
		if got := ConnectionCharge(c.maxmemory, c.bytes); got != c.want {
			t.Errorf("ConnectionCharge(%d, %d) = %d, want %d", c.maxmemory, c.bytes, got, c.want)
		}
	}
}

func TestGiveShelter(t *testing.T) {
	for name, c := range map[string]struct {
		used, want []int64 // in MB; all shards but the second are sheltered, and the budget is 1024 MB
		shelter    Shelter
	}{
		"free memory":    {[]int64{256, 512}, []int64{384, 640}, FullShelter},
		"a larger cache": {[]int64{512, 1536}, []int64{528, 496}, FullShelter},
		"mostly jobs":    {[]int64{960, 64}, []int64{976, 48}, FullShelter},
		"too many jobs":  {[]int64{1536, 512}, []int64{1008, 16}, PartialShelter},
		"empty shards":   {[]int64{960, 64, 0, 0}, []int64{976, 16, 16, 16}, FullShelter},
	} {
		var used []int64
		var sheltered []bool
		for i, u := range c.used {
			used, sheltered = append(used, u*mb), append(sheltered, i != 1)
		}
		shares := Shares(1024*mb, used)
		shelter := GiveShelter(shares, used, sheltered)
		for i, s := range shares {
			shares[i] = (s + mb/2) / mb
		}
		if !slices.Equal(shares, c.want) || shelter != c.shelter {
			t.Errorf("%s: shares of %v MB and shelter %d, want %v and %d", name, shares, shelter, c.want, c.shelter)
		}
	}
}
