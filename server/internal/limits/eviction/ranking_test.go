package eviction

import (
	"slices"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
)

// holds returns an evictable database of the given size, of which spared bytes are in jobs.
func holds(bytes, spared int64) holding {
	size := keyspace.DatabaseSize{Bytes: bytes, Keys: bytes / 10, Slots: keyspace.SlotCount, Accuracy: front.Counted}
	return holding{DatabaseSize: size, spared: spared, evicts: bytes > 0}
}

func TestEvictionOrder(t *testing.T) {
	p := &Policy{Evicts: true, evictsByDefault: true, databases: []metadata.DatabaseConfig{{DB: 0, MaxBytes: 10000}, {DB: 2, MaxBytes: 200}}}
	kept, sh := holds(1000, 0), new(Shard)
	kept.evicts = false
	for name, c := range map[string]struct {
		jobs int64 // in database 4
		want []int
	}{
		"no jobs":     {0, []int{4, 2, 0}},
		"a few jobs":  {100, []int{4, 2, 0}},
		"mostly jobs": {1990, []int{2, 0, 4}},
	} {
		list := []holding{holds(1000, 0), kept, holds(100, 0), {}, holds(2000, c.jobs)}
		r := newRanking(p, keyspace.DatabasesOf(4), map[*Shard][]holding{sh: list})
		if got := r.order(sh); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestRankingAcrossShards(t *testing.T) {
	p := &Policy{Evicts: true, evictsByDefault: true}
	unmeasured := holds(1000, 0)
	unmeasured.Bytes, unmeasured.Accuracy = 0, front.Unmeasured
	for name, c := range map[string]struct {
		first, second []holding // database 1 is a queue
		wantExposures [2]float64
		takesJobs     bool
	}{
		"a spread cache":             {[]holding{holds(9000, 0)}, []holding{holds(1000, 0)}, [2]float64{1, 1}, false},
		"a cache and sessions":       {[]holding{holds(9000, 0)}, []holding{{}, {}, holds(1000, 0)}, [2]float64{1, 0}, false},
		"two equal caches":           {[]holding{holds(9000, 0)}, []holding{{}, {}, holds(9000, 0)}, [2]float64{1, 1}, false},
		"a cache and a larger queue": {[]holding{holds(1000, 0)}, []holding{{}, holds(9000, 9000)}, [2]float64{1, 0}, false},
		"a cache in a queue":         {[]holding{holds(1000, 0)}, []holding{{}, holds(8000, 2000)}, [2]float64{0, 0.75}, false},
		"next to nothing but jobs":   {[]holding{holds(100, 0)}, []holding{{}, holds(9000, 9000)}, [2]float64{1, 1}, true},
		"a cache that was not sized": {[]holding{unmeasured}, []holding{{}, holds(9000, 9000)}, [2]float64{1, 1}, false},
	} {
		first, second := new(Shard), new(Shard)
		r := newRanking(p, keyspace.DatabasesOf(1), map[*Shard][]holding{first: c.first, second: c.second})
		got := [2]float64{r.exposure(first, false), r.exposure(second, false)}
		if got != c.wantExposures || r.takesJobs() != c.takesJobs {
			t.Errorf("%s: exposures %v, takes jobs %t; want %v, %t", name, got, r.takesJobs(), c.wantExposures, c.takesJobs)
		}
		if want := c.wantExposures[1] == 0; r.shelters(second) != want {
			t.Errorf("%s: the second shard is sheltered: %t, want %t", name, !want, want)
		}
	}
}
