package eviction

import "testing"

// A node that receives a replica is not full just because the new shard has outgrown its first share.
func TestStaleSharesDoNotMakeANodeFull(t *testing.T) {
	for _, c := range []struct {
		balance     memoryBalance
		stale, full bool
	}{
		{memoryBalance{exceeded: true, spare: 10, belowLow: 30, drifted: true}, true, false},
		{memoryBalance{exceeded: true, spare: -10, belowLow: 10, drifted: true}, true, false},
		{memoryBalance{exceeded: true, spare: -10, belowLow: 10}, false, true},
		{memoryBalance{exceeded: true, spare: -30, belowLow: -10, drifted: true}, false, true},
		{memoryBalance{spare: -10, belowLow: 10, drifted: true}, false, false},
	} {
		if stale, full := c.balance.isStale(), c.balance.isFull(); stale != c.stale || full != c.full {
			t.Errorf("%+v: stale %t and full %t, want %t and %t", c.balance, stale, full, c.stale, c.full)
		}
	}
}
