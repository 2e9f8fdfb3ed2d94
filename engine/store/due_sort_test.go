package store

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSortDueAgreesWithComparisons(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, spread := range []int64{1, 100, 1 << 20, 1 << 33, math.MaxInt64} {
		list := make([]dueRecord, 3*minRadixRecords)
		for i := range list {
			list[i] = newDueRecord(rng.Int64N(spread)-spread/2, Position{Namespace: rng.Uint32N(3), Slot: uint16(rng.IntN(4)), Hash: rng.Uint64N(maxHash)}, false)
		}
		want := slices.SortedFunc(slices.Values(list), dueRecord.compare)
		if !slices.Equal(sortDue(list), want) {
			t.Errorf("deadlines within %d ms are in the wrong order", spread)
		}
	}
}
