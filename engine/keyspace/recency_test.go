package keyspace

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

func recencyKey(i int) []byte { return fmt.Append(nil, "k", i) }

// storeRange writes the keys from first up to end, and drops them from memory.
func (h *testKeyspace) storeRange(first, end int) {
	h.write(func(tx *Tx) {
		for i := first; i < end; i++ {
			tx.Put(0, recencyKey(i), Entry{Kind: value.String, Value: []byte("value")})
		}
	})
	h.checkpoint()
	h.evictAll()
}

func (h *testKeyspace) idleSeconds(i int) (idle int64) {
	h.write(func(tx *Tx) { idle, _, _ = tx.Recency(0, recencyKey(i)) })
	return idle / 1000
}

func TestInspectionKeepsTheEvictionOrder(t *testing.T) {
	const n = 2000 // the first half is idle
	inspections := map[string]func(tx *Tx, key []byte){
		"peek":     func(tx *Tx, key []byte) { tx.Peek(0, key) },
		"recency":  func(tx *Tx, key []byte) { tx.Recency(0, key) },
		"no-touch": func(tx *Tx, key []byte) { tx.SetNoTouch(true); tx.Get(0, key) },
	}
	for name, inspect := range inspections {
		for _, c := range []struct{ lfu, dropped bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
			t.Run(fmt.Sprintf("%s %+v", name, c), func(t *testing.T) {
				h := open(t, vfs.NewMem())
				defer h.close()
				rule := EvictionRule{LeastRecent, false, 5}
				if c.lfu {
					rule.Prefer = LeastFrequent
					h.CountUses(true, front.LFU{})
					h.SetHistoryLimit(1 << 20)
				} else {
					h.SetAgesLimit(1 << 20)
				}
				h.SetRecencyClock(10)
				h.storeRange(0, n/2)
				h.SetRecencyClock(20)
				h.storeRange(n/2, n)
				h.SetRecencyClock(30)
				h.write(func(tx *Tx) {
					for i := range n / 2 {
						inspect(tx, recencyKey(i))
					}
				})
				if c.dropped {
					h.evictAll()
				}
				chosen, active := h.sweep(rule, 0.2), 0
				for _, i := range chosen {
					if i >= n/2 {
						active++
					}
				}
				if len(chosen) < n/10 || active > 0 {
					t.Errorf("%d keys were chosen, %d of them active; want a fifth of %d, and no active one", len(chosen), active, n)
				}
			})
		}
	}
}

func TestIdleTimeOfColdKeys(t *testing.T) {
	const n, rounds, period = 3000, 10, 100
	for _, agesBytes := range []int64{0, 1, 1 << 20} {
		t.Run(fmt.Sprint("ages ", agesBytes), func(t *testing.T) {
			h := open(t, vfs.NewMem())
			defer h.close()
			const start = 1<<24 - 3*period // the times of recency words wrap around
			h.SetRecencyClock(start)
			h.SetAgesLimit(agesBytes)
			h.storeRange(0, n)
			var usedAt [n]int64
			rng := rand.New(rand.NewPCG(1, 2))
			for now := int64(period); now <= rounds*period; now += period {
				h.SetRecencyClock(uint32(start + now))
				for range n / rounds {
					i := rng.IntN(n)
					h.get(string(recencyKey(i)))
					usedAt[i] = now
					h.idleSeconds(rng.IntN(n))
				}
				h.evictAll()
			}
			exact := 0
			for i := range n {
				switch got, want := h.idleSeconds(i), rounds*period-usedAt[i]; {
				case got > want:
					t.Fatalf("key %d: idle for %d s, want at most %d", i, got, want)
				case got == want:
					exact++
				}
			}
			if exact < n*9/10 {
				t.Errorf("%d of %d idle times are exact, want 90%%", exact, n)
			}
			h.ResetColdIdle()
			for i := range 10 {
				if got := h.idleSeconds(i); got != 0 {
					t.Errorf("key %d: idle for %d s after a reset, want 0", i, got)
				}
			}
		})
	}
}
