package keyspace

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// rankBy turns on the tables for a preference, as a node does.
func (h *testKeyspace) rankBy(prefer Preference) {
	h.CountUses(prefer == LeastFrequent, front.LFU{})
	h.SetRanking(prefer == LeastRecent, prefer == LeastFrequent)
	if prefer == LeastFrequent {
		h.SetHistoryLimit(1 << 20)
	} else {
		h.SetAgesLimit(1 << 20)
	}
}

// loadAll loads the keys of database 0 without using them.
func (h *testKeyspace) loadAll() {
	h.t.Helper()
	for at, more := 0, true; more; {
		var err error
		if at, more, err = h.LoadEvery(0, at, 1, func() {}); err != nil {
			h.t.Fatal(err)
		}
	}
}

// The oldest keys are in use. The next leader must know that, whether it was a follower or has restarted.
func TestOrderOfUseSurvives(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	const keys, used = 4000, 1000
	always := func() bool { return true }
	for _, prefer := range []Preference{LeastRecent, LeastFrequent} {
		for _, change := range []string{"failover", "restart", "restart with resident keys", "restart and reload", "restart and replay", "restart without overflow"} {
			t.Run(fmt.Sprint(change, ", preference ", prefer), func(t *testing.T) {
				leader, follower := open(t, vfs.NewMem()), open(t, vfs.NewMem())
				for _, h := range []*testKeyspace{leader, follower} {
					defer h.close()
					h.rankBy(prefer)
					for from := 0; from < keys; from += used {
						h.SetRecencyClock(uint32(1 + from/used))
						h.write(func(tx *Tx) {
							for i := from; i < from+used; i++ {
								tx.Put(0, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: make([]byte, 300)})
							}
						})
						h.checkpoint()
						h.evictAll()
					}
					h.SetRecencyClock(20)
				}
				if change == "restart with resident keys" {
					leader.loadAll()
				}
				reports := leader.UsageReports()
				reports.TakeShared(true)
				for i := range used {
					leader.get(fmt.Sprint("k", i))
				}
				next := follower
				if change == "failover" {
					follower.UsageReports().ApplyShared(reports.TakeShared(true))
				} else {
					if change == "restart" {
						leader.evictAll()
					}
					ages := leader.SavedAges(1<<20, always)
					next = leader
					next.reopen()
					next.SetRecencyClock(1000)
					next.rankBy(prefer)
					if change == "restart without overflow" {
						next.SetAgesLimit(0)
						next.SetHistoryLimit(0)
						next.loadAll()
					}
					if change == "restart and replay" {
						next.write(func(tx *Tx) {
							for i := used; i < keys; i++ {
								tx.Delete(0, fmt.Append(nil, "k", i))
								tx.Put(0, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: make([]byte, 300)})
							}
						})
					}
					if err := next.AdoptAges(ages, always); err != nil {
						t.Fatal(err)
					}
					for _, damaged := range [][]byte{ages[:7], ages[:12], ages[:len(ages)-1], append(ages, 0)} {
						if next.AdoptAges(damaged, always) == nil {
							t.Errorf("%d of %d bytes are accepted", len(damaged), len(ages))
						}
					}
				}
				rule := EvictionRule{prefer, false, 10}
				var evicted []int
				if change == "restart and reload" || change == "restart without overflow" {
					next.loadAll()
					for _, name := range next.chosen(newVictims(next), rule, keys/4) {
						evicted = append(evicted, numberOf(name))
					}
				} else {
					evicted = next.sweep(rule, 0.25)
				}
				wrong := 0
				for _, i := range evicted {
					if i < used {
						wrong++
					}
				}
				if len(evicted) < keys/8 || wrong > len(evicted)/25 {
					t.Errorf("%d of %d evicted keys were in use", wrong, len(evicted))
				}
			})
		}
	}
}

func TestConstantReadsAreSharedOccasionally(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("k", "v", 0)
	reports, shared := h.UsageReports(), 0
	reports.TakeShared(true)
	const seconds = 100 * sharedUseSeconds
	for second := range uint32(seconds) {
		h.SetRecencyClock(second + 1)
		h.get("k")
		if reports.TakeShared(true) != nil {
			shared++
		}
	}
	if shared < seconds/sharedUseSeconds || shared > seconds/2 {
		t.Errorf("the key was reported in %d of %d seconds, want about one in %d", shared, seconds, sharedUseSeconds)
	}
}
