package keyspace

import (
	"container/list"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/long"
)

// exactLRU returns the hit rate of an LRU cache of n keys in the second half of a trace.
func exactLRU(trace []int, n int) float64 {
	order, cached, hits := list.New(), map[int]*list.Element{}, 0
	for i, key := range trace {
		if e := cached[key]; e != nil {
			order.MoveToBack(e)
			if i >= len(trace)/2 {
				hits++
			}
			continue
		}
		cached[key] = order.PushBack(key)
		if len(cached) > n {
			delete(cached, order.Remove(order.Front()).(int))
		}
	}
	return float64(hits) / float64(len(trace)/2)
}

// readAsClient is get for a command that counts its misses. It reports whether the key exists.
func (h *testKeyspace) readAsClient(key string) (exists bool) {
	read := func(tx *Tx) {
		tx.TellMisses(true)
		_, exists = tx.Get(0, []byte(key))
	}
	var tx Tx
	h.RLock()
	tx.Begin(h.Keyspace, Reading, 0, h.now, 1)
	read(&tx)
	h.RUnlock()
	if tx.Cold() {
		if _, err := h.Detach([]Key{{0, []byte(key)}}, false, 0, h.now, 1, read); err != nil {
			h.t.Fatal(err)
		}
	}
	return exists
}

// replayAsCache reads each key of a trace, stores the missing ones, and evicts down to n keys. It returns the hit rate in the second half.
func (h *testKeyspace) replayAsCache(trace []int, n int, beyondMemory bool) float64 {
	const perSecond = 250
	rule, rng := EvictionRule{Prefer: LeastRecent, Samples: 5}, rand.New(rand.NewPCG(3, 4))
	hand, hits, value := newVictims(h).NewHand(), 0, string(make([]byte, 100))
	for i, key := range trace {
		if i == len(trace)/2 {
			hits = 0
			h.ResetOutlooks()
		}
		name := fmt.Sprintf("k%07d", key)
		if h.readAsClient(name) {
			hits++
		} else {
			h.set(name, value, 0)
		}
		if i%perSecond != 0 {
			continue
		}
		second := i / perSecond
		h.SetRecencyClock(uint32(second + 1))
		if excess := int(h.DatabaseSize(0).Keys) - n + perSecond/4; excess > 0 {
			c, err := hand.Next(rule, 1.0/8, 1<<40, excess)
			if err != nil {
				h.t.Fatal(err)
			}
			h.write(func(tx *Tx) {
				for _, k := range c.Keys {
					tx.Evict(k.DB, k.Key, 0)
				}
			})
		}
		if beyondMemory && second%2 == 0 {
			h.checkpoint()
			h.SetAgesLimit(1 << 20)
			h.evictAll()
		}
		if second%5 == 0 {
			if err := h.SurveyOutlook(0, 0, rule.Prefer, rng.Uint64, func() {}); err != nil {
				h.t.Fatal(err)
			}
		}
	}
	return float64(hits) / float64(len(trace)/2)
}

// The hit rate is close to that of an exact LRU cache, and the predictions to those of one with half and with twice the size.
func TestHitRateAndOutlookMatchExactLRU(t *testing.T) {
	long.Test(t, "replays 600 000 reads")
	const capacity, reads = 8000, 100_000
	rng := rand.New(rand.NewPCG(1, 2))
	zipf := rand.NewZipf(rng, 1.01, 20, 100_000)
	for _, c := range []struct {
		name string
		key  func(i int) int
	}{
		{"zipf", func(int) int { return int(zipf.Uint64()) }},
		{"uniform", func(int) int { return rng.IntN(3 * capacity) }},
		{"drifting", func(i int) int { return 100_000 + i/8 - int(rng.ExpFloat64()*capacity/2) }},
	} {
		trace := make([]int, reads)
		for i := range trace {
			trace[i] = c.key(i)
		}
		for _, beyondMemory := range []bool{false, true} {
			t.Run(fmt.Sprint(c.name, ", beyond memory: ", beyondMemory), func(t *testing.T) {
				h := open(t, vfs.NewMem())
				defer h.close()
				h.PauseSlotFills(true)
				rate := h.replayAsCache(trace, capacity, beyondMemory)
				o, _ := h.Outlook(0)
				check := func(what string, got float64, keys int, tolerance float64) {
					want := exactLRU(trace, keys)
					t.Logf("%s: %.3f, exactly %.3f", what, got, want)
					if math.Abs(got-want) > tolerance {
						t.Errorf("%s is %.3f, want %.3f", what, got, want)
					}
				}
				check("the hit rate", rate, capacity, 0.02)
				check("the rate at half", rate-float64(o.HitsLostAtHalf)/(reads/2), capacity/2, 0.03)
				check("the rate at double", rate+float64(o.HitsGainedAtDouble)/(reads/2), 2*capacity, 0.03)
				if o.EvictedBytes == 0 || o.MedianIdleSeconds() < 10 {
					t.Errorf("%d bytes were evicted, after %d idle seconds", o.EvictedBytes, o.MedianIdleSeconds())
				}
			})
		}
	}
}

func TestOnlyMissesThatEvictionCausedAreGains(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.setMany(0, 0, 100, noTTL)
	names := []string{"evicted", "deleted", "rewritten", "expired"}
	for _, name := range names {
		h.set(name, "v", 0)
		expire := map[string]int64{"expired": h.now + 1}[name]
		h.write(func(tx *Tx) { tx.Evict(0, []byte(name), expire) })
	}
	h.del("deleted")
	h.set("rewritten", "v", 0)
	h.del("rewritten")
	h.now += 2
	for _, name := range append(names, "never written") {
		h.ResetOutlooks()
		h.readAsClient(name)
		if o, _ := h.Outlook(0); (o.HitsGainedAtDouble == 1) != (name == "evicted") {
			t.Errorf("a miss of the key %q gains %d hits", name, o.HitsGainedAtDouble)
		}
	}
}

// After its limit was raised, or its keys have expired, a cache may fit into half of the limit.
func TestCacheWithRoomLosesNothingAtHalf(t *testing.T) {
	for _, change := range []string{"none", "higher limit", "fewer keys"} {
		h := open(t, vfs.NewMem())
		defer h.close()
		h.setMany(0, 0, 100, noTTL)
		limit, rng := h.DatabaseSize(0).Bytes, rand.New(rand.NewPCG(1, 2))
		survey := func() {
			if err := h.SurveyOutlook(0, limit, LeastRecent, rng.Uint64, func() {}); err != nil {
				t.Fatal(err)
			}
		}
		survey()
		h.write(func(tx *Tx) { tx.Evict(0, []byte("k0"), 0) })
		switch change {
		case "higher limit":
			limit *= 4
		case "fewer keys":
			for i := range 60 {
				h.del(fmt.Sprint("k", i))
			}
		}
		survey()
		h.SetRecencyClock(10)
		h.readAsClient("k99")
		if o, _ := h.Outlook(0); (o.HitsLostAtHalf > 0) != (change == "none") {
			t.Errorf("with the change %q, %d hits would be lost", change, o.HitsLostAtHalf)
		}
	}
}

func TestGhostsAreBounded(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, cachedKeys := range []int64{0, 1000, 100_000} {
		var g ghosts
		for range 1 << 18 {
			g.add(ghost{hash: rng.Uint64(), bytes: 1}, cachedKeys, cachedKeys<<20) // the evicted keys are far smaller than the others
			if len(g.byHash) > maxGhosts || g.order.Len() != len(g.byHash) {
				t.Fatalf("%d keys have %d ghosts, and a list of %d", cachedKeys, len(g.byHash), g.order.Len())
			}
		}
	}
}
