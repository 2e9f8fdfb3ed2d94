package simulation

import (
	"testing"
	"time"
)

// Replicas that defer different lookups, and resolve them at different times, stay equal across crashes and snapshots.
func TestDeferredLookups(t *testing.T) {
	requireSimulatedLocks(t)
	var polls int64
	for seed, features := range []string{"kill wipe", "shards migrate power"} {
		r := &Run{Seed: uint64(seed), MinDuration: 6 * time.Second, CopyObservation: 2 * time.Second}
		runSeed(t, r, "only deferred-lookups "+features)
		if r.source == nil { // -run has excluded the seed
			return
		}
		polls += r.source.lookupPolls.Load()
	}
	if t.Logf("%d polls have found deferred lookups", polls); polls == 0 {
		t.Error("no lookup was deferred")
	}
}
