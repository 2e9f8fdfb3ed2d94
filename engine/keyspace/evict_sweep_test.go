package keyspace

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

// sweep deletes the keys that a sweep chooses, and returns their numbers.
func (h *house) sweep(rule EvictionRule, share float64) (numbers []int) {
	h.t.Helper()
	s, err := newVictims(h).NewSweep(rule, share)
	for more := s != nil; more && err == nil; {
		var keys []Key
		keys, more, err = s.Next(512)
		h.write(func(tx *Tx) {
			for _, k := range keys {
				if !tx.Delete(k.DB, k.Key) {
					h.t.Fatalf("%q is chosen and is not there", k.Key)
				}
				numbers = append(numbers, numberOf(string(k.Key)))
			}
		})
	}
	if err != nil {
		h.t.Fatal(err)
	}
	return numbers
}

// evictAll drops all clean entries as memory pressure does.
func (h *house) evictAll() {
	h.SetBudget(1)
	for h.Stats().Entries > 0 {
		h.Upkeep()
	}
	h.SetBudget(0)
}

func TestSweep(t *testing.T) {
	const n = 4000
	lru, lfu := EvictionRule{LeastRecent, false, 5}, EvictionRule{LeastFrequent, false, 5}
	isRead := func(i int) bool { return i < n/2 && i%4 == 0 }
	for _, c := range []struct {
		name          string
		rule          EvictionRule
		history, cold bool
		size          int
		allowed       func(i int) bool
	}{
		{"in memory", lru, true, false, 10, func(i int) bool { return i < n*2/5 && !isRead(i) }},
		{"cold", lru, true, true, 10, func(i int) bool { return i < n*2/5 && !isRead(i) }},
		{"cold, by frequency", lfu, true, true, 10, func(i int) bool { return !isRead(i) }},
		{"cold, with a TTL", EvictionRule{LeastRecent, true, 5}, true, true, 10, func(i int) bool { return i < n*3/5 && i%2 == 1 }},
		{"forgotten, by the age of the value file", lru, false, true, 400, func(i int) bool { return i < n*2/5 }},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := open(t, vfs.NewMem())
			defer h.close()
			h.CountUses(c.rule.Prefer == LeastFrequent, front.LFU{})
			for part := range 10 {
				h.SetRecencyClock(uint32(part))
				h.write(func(tx *Tx) {
					for i := part * n / 10; i < (part+1)*n/10; i++ {
						tx.Put(i%2, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: make([]byte, c.size), Expire: int64(i%2) << 50})
					}
				})
				h.checkpoint()
			}
			if c.history {
				h.SetHistoryLimit(1 << 20)
			}
			h.SetRecencyClock(20)
			for i := range n {
				if isRead(i) {
					h.get(fmt.Sprint("k", i))
				}
			}
			if c.cold {
				h.evictAll()
			}
			chosen, wrong := h.sweep(c.rule, 0.2), 0
			for _, i := range chosen {
				if !c.allowed(i) {
					wrong++
				}
			}
			if len(chosen) < n*15/100 || len(chosen) > n*25/100 || wrong > n/100 {
				t.Errorf("%d of %d keys were chosen, %d of them wrongly; want a fifth", len(chosen), n, wrong)
			}
		})
	}
}

// A scan that is many times larger than memory does not displace the keys that were used repeatedly before it.
func TestScanDoesNotFlushTheFront(t *testing.T) {
	const hot, all = 200, 10_000
	h := open(t, vfs.NewMem())
	defer h.close()
	h.write(func(tx *Tx) {
		for i := range all {
			tx.Put(0, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: []byte(strings.Repeat("v", 1000))})
		}
	})
	h.checkpoint()
	h.evictAll()
	h.SetBudget(1 << 20)
	clock := uint32(0)
	for ; clock < 20; clock++ {
		h.SetRecencyClock(clock)
		h.write(func(tx *Tx) { // one transaction, so that the counters get different random numbers
			for _, i := range rand.New(rand.NewPCG(uint64(clock), 1)).Perm(hot) {
				tx.Get(0, fmt.Append(nil, "k", i))
			}
		})
	}
	for i := hot; i < all; i++ {
		h.SetRecencyClock(clock + uint32(i/500))
		h.get(fmt.Sprint("k", i))
		for i%50 == 0 && h.Upkeep() {
		}
	}
	kept := 0
	for i := range hot {
		if h.resident(fmt.Sprint("k", i)) {
			kept++
		}
	}
	if entries := h.Stats().Entries; kept < hot*95/100 || entries > all/5 {
		t.Errorf("%d of %d hot keys are in memory after the scan, among %d entries", kept, hot, entries)
	}
}
