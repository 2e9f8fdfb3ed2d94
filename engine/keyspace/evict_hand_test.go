package keyspace

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// sweep lets a hand evict the given share of the stored bytes, and returns the numbers of the evicted keys.
func (h *testKeyspace) sweep(rule EvictionRule, share float64) (numbers []int) {
	h.t.Helper()
	victims := newVictims(h)
	victims.rule = rule
	hand := victims.NewHand()
	if err := hand.makePlan(rule, share, false); err != nil {
		h.t.Fatal(err)
	}
	for left := int64(share * hand.plan.keyBytes * float64(h.Stored())); left > 0; {
		hand.plan.scanned = 0 // a new plan would aim at a share of the remaining keys
		chosen, err := hand.Next(rule, share, left, 512)
		if err != nil {
			h.t.Fatal(err)
		}
		if len(chosen.Keys) == 0 {
			break
		}
		left -= chosen.Bytes
		h.write(func(tx *Tx) {
			for _, k := range chosen.Keys {
				if !tx.Delete(k.DB, k.Key) {
					h.t.Fatalf("the chosen key %q does not exist", k.Key)
				}
				numbers = append(numbers, numberOf(string(k.Key)))
			}
		})
	}
	return numbers
}

// evictAll drops all clean entries as memory pressure does.
func (h *testKeyspace) evictAll() {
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

// evictByHand deletes n keys that the hand chooses, and returns them.
func (h *testKeyspace) evictByHand(hand *Hand, rule EvictionRule, n int) (evicted []Key) {
	h.t.Helper()
	for calls := 0; len(evicted) < n; calls++ {
		c, err := hand.Next(rule, 1.0/8, 1<<40, min(n-len(evicted), 100))
		if err != nil || c.Exhausted || calls > n {
			h.t.Fatalf("after %d of %d keys: %+v, %v", len(evicted), n, c, err)
		}
		h.write(func(tx *Tx) {
			for _, k := range c.Keys {
				if !tx.Delete(k.DB, k.Key) {
					h.t.Fatalf("the chosen key %q does not exist", k.Key)
				}
			}
		})
		evicted = append(evicted, c.Keys...)
	}
	return evicted
}

// A full cache of small values evicts its oldest keys, in one narrow range at a time, and keeps the keys that are read.
func TestHandEvictsOldKeysFromOneRange(t *testing.T) {
	long.Costly(t, "needs 24 000 keys for its statistics")
	const capacity, batch, hot = 12_000, 500, 100
	h := open(t, vfs.NewMem())
	defer h.close()
	h.PauseSlotFills(true)
	hand, young, total, spread := newVictims(h).NewHand(), 0, 0, 0
	for next := 0; next < 2*capacity; next += batch {
		h.SetRecencyClock(uint32(1 + next/batch))
		h.setMany(0, next, next+batch, noTTL)
		for i := range hot {
			if _, ok := h.get(fmt.Sprint("k", i)); !ok {
				young++
			}
		}
		h.checkpoint()
		h.SetAgesLimit(1 << 20)
		h.evictAll()
		if next < capacity {
			continue
		}
		parts := map[uint16]bool{}
		for _, k := range h.evictByHand(hand, EvictionRule{Prefer: LeastRecent, Samples: 5}, batch) {
			parts[Slot(k.Key)/(front.Slots/16)] = true
			if total++; numberOf(string(k.Key)) > next-capacity/2 {
				young++
			}
		}
		spread += len(parts)
	}
	if mean := spread * batch / total; mean > 6 {
		t.Errorf("%d of %d keys are evicted from %d sixteenths of the slots on average", batch, capacity, mean)
	}
	if young > total/25 {
		t.Errorf("%d of %d evicted keys were hot, or among the newer half", young, total)
	}
}

// The oldest keys are evicted first, even if they are all in one database, or all have one hash tag.
func TestHandFindsClusteredVictims(t *testing.T) {
	const old, recent = 3000, 15_000
	for name, oldKey := range map[string]func(i int) Key{
		"database": func(i int) Key { return Key{3, fmt.Append(nil, "old", i)} },
		"hash tag": func(i int) Key { return Key{0, fmt.Append(nil, "old{a}", i)} },
	} {
		t.Run(name, func(t *testing.T) {
			h := open(t, vfs.NewMem())
			defer h.close()
			h.write(func(tx *Tx) {
				for i := range old {
					tx.Put(oldKey(i).DB, oldKey(i).Key, Entry{Kind: value.String, Value: make([]byte, 20)})
				}
			})
			h.SetRecencyClock(100)
			h.setMany(0, 0, recent, noTTL)
			h.checkpoint()
			for _, k := range h.evictByHand(newVictims(h).NewHand(), EvictionRule{Prefer: LeastRecent, Samples: 5}, old/4) {
				if !strings.HasPrefix(string(k.Key), "old") {
					t.Fatalf("%q is evicted before the old keys", k.Key)
				}
			}
		})
	}
}

// Growth follows cold values that are deleted without being read, and the nodes of large values.
func TestGrowthReturnsToZero(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	sizes := []int{10, 300, 5000, 3 << 20}
	for i, size := range sizes {
		h.set(fmt.Sprint("k", i), strings.Repeat("v", size), int64(i%2)<<50)
	}
	h.checkpoint()
	h.evictAll()
	grown := h.Growth().Net()
	if stored := h.StoredData(); grown < 3<<20 || stored.Growth != h.Growth() || stored.Index != h.index {
		t.Fatalf("the data has grown by %d bytes, and the checkpoint is %+v", grown, stored)
	}
	for i := range sizes {
		h.del(fmt.Sprint("k", i))
	}
	if left := h.Growth().Net(); max(left, -left) > grown/1000 {
		t.Errorf("%d of %d bytes are left", left, grown)
	}
}

func TestHandPacesWithoutTheLock(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.write(func(tx *Tx) {
		for i := range 4000 {
			tx.Put(0, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: []byte("v")})
		}
	})
	h.checkpoint()
	h.evictAll()
	hand, calls := newVictims(h).NewHand(), 0
	hand.SetPace(func() {
		calls++
		h.write(func(*Tx) {}) // would deadlock under the lock
	})
	c, err := hand.Next(EvictionRule{Prefer: LeastRecent, Samples: 5}, 0.1, 1<<20, 500)
	if want := sampleRuns + hand.plan.scanned/recordsPerPace; err != nil || len(c.Keys) == 0 || calls < want {
		t.Errorf("got %d keys, error %v and %d calls of pace, want at least %d calls", len(c.Keys), err, calls, want)
	}
}

// A database that turns over between two checkpoints has few stored keys left but those in use.
func TestHandRanksUnsavedKeysWithStoredOnes(t *testing.T) {
	for _, timed := range []bool{false, true} {
		h := open(t, vfs.NewMem())
		defer h.close()
		page := Entry{Kind: value.String, Value: make([]byte, 100), Expire: 1 << 50}
		if timed { // so many that the expiry index is the shorter read
			h.putMany("permanent", 10_000, Entry{Kind: value.String, Value: []byte("v")})
		}
		h.putMany("hot", 100, page)
		h.checkpoint()
		h.putMany("idle", 900, page)
		h.SetRecencyClock(10)
		for i := range 100 {
			h.get(fmt.Sprint("hot", i))
		}
		for _, k := range h.evictByHand(newVictims(h).NewHand(), EvictionRule{LeastRecent, timed, 5}, 400) {
			if !strings.HasPrefix(string(k.Key), "idle") {
				t.Fatalf("%q is evicted before the idle keys; only keys with a TTL: %t", k.Key, timed)
			}
		}
	}
}
