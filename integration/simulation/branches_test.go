package simulation

import (
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// Restores and standbys follow random sequences of recoveries that lose writes.
func TestBranches(t *testing.T) {
	long.Costly(t, "recovers and restores a cluster repeatedly")
	requireSimulatedLocks(t)
	for seed := range uint64(long.Or(12, 2)) {
		runSeed(t, &Run{Seed: seed, MinDuration: time.Second}, "only single-node branches")
	}
}
