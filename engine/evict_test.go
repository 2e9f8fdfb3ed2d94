package engine

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// TestEvictionSparesLocksAndTakesRateLimitersLast checks that under every policy, eviction chooses ordinary keys first, then rate
// limiters, and never locks, whether the keys are in memory or cold.
func TestEvictionSparesLocksAndTakesRateLimitersLast(t *testing.T) {
	const pages, limiters, locks = 20, 300, 300
	preferences := []keyspace.Preference{keyspace.LeastRecent, keyspace.LeastFrequent, keyspace.AnyKey, keyspace.SoonestDue}
	for _, prefer := range long.Shrink(preferences, preferences[:1]) {
		for _, location := range []string{"resident", "cold", "cold with a hand", "only pages resident"} {
			t.Run(fmt.Sprint(prefer, " ", location), func(t *testing.T) {
				e := openTest(t, vfs.NewMem())
				defer e.close()
				for i := range locks {
					e.do("CACHE.LOCK", fmt.Sprint("lock:", i), "owner", "1000")
				}
				for i := range limiters {
					e.do("CL.THROTTLE", fmt.Sprint("limiter:", i), "1", "1", "10")
				}
				if location == "only pages resident" {
					e.commit()
					e.chill()
				}
				for i := range pages {
					e.do("SET", fmt.Sprint("page:", i), "text", "EX", "3600")
				}
				cold := strings.HasPrefix(location, "cold")
				victims := e.Keys().NewVictims(rand.New(rand.NewPCG(1, 2)).Uint64)
				hand, rule := victims.NewHand(), keyspace.EvictionRule{Prefer: prefer, Timed: true, Samples: 5}
				var evicted []string
				for round, c := 0, (keyspace.Choice{}); !c.Exhausted; round++ {
					if cold {
						e.commit()
						e.chill()
					}
					var err error
					if location == "resident" || location == "cold" {
						c.Keys, c.Exhausted, err = victims.Choose(rule, 1<<30, 200)
					} else {
						c, err = hand.Next(rule, 0.5, 1<<30, 200)
					}
					if err != nil || round == 500 {
						t.Fatalf("round %d: %v", round, err)
					}
					for _, k := range c.Keys {
						e.want(":1", "LARDER.EVICT", "VOLATILE", string(k.Key))
						evicted = append(evicted, string(k.Key))
					}
				}
				if len(evicted) != pages+limiters || strings.Count(strings.Join(evicted[:pages], ""), "page:") != pages {
					t.Fatalf("evicted %d keys, starting with %.30q; want %d pages and then %d limiters", len(evicted), evicted[:min(len(evicted), pages)], pages, limiters)
				}
			})
		}
	}
}

// TestApplyNeverEvictsALockOrTheProgressOfAnImport checks that a logged eviction deletes neither a lock nor an import's progress. An
// entry of release 0.5.0 still evicts the lock on replay.
func TestApplyNeverEvictsALockOrTheProgressOfAnImport(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	progress := keyspace.ProgressName(0)
	e.do("CACHE.LOCK", "lock", "owner", "1000")
	e.as(true, "IMPORT.SET", progress, "half")
	e.commit()
	e.chill()
	e.want(":0", "LARDER.EVICT", "ALLKEYS", "lock")
	if _, err := e.applyExec(1, transaction(command.Guard{}, keyspace.Databases-1, "LARDER.EVICT ALLKEYS "+progress)); err != nil {
		t.Fatal(err)
	}
	e.want("$half", "IMPORT.GET", progress)
	if got := e.doAt(5, 0, "LARDER.EVICT", "ALLKEYS", "lock"); got != ":1" {
		t.Errorf("an entry of 0.5.0 returned %q, want the lock evicted", got)
	}
}
