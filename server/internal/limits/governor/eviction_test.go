package governor

import (
	"math"
	"testing"
)

// Two nodes each evict from the shard that they lead. Their estimates differ, and yet both shards keep a part of the disk.
func TestEvictionIsStableAcrossNodes(t *testing.T) {
	const bound, added = 1 << 30, 1 << 18
	bias := [2]float64{0, bound / 200}
	var sizes, debts [2]float64
	for range 200_000 {
		sizes[0], sizes[1] = sizes[0]+added/2, sizes[1]+added/2
		total := sizes[0] + sizes[1]
		for i := range sizes {
			debts[i] = EvictionDebt(debts[i], sizes[i]/total, total+bias[i], added, bound)
			sizes[i], debts[i] = sizes[i]-debts[i], 0
		}
	}
	total := sizes[0] + sizes[1]
	if total < float64(diskLow(bound))-bias[1] || total > float64(diskTarget(bound)) || math.Abs(sizes[0]/total-0.5) > 0.2 {
		t.Errorf("the shards have %.3f and %.3f of the bound", sizes[0]/bound, sizes[1]/bound)
	}
}

func TestEvictionDebt(t *testing.T) {
	const bound = 1 << 20
	low, target := float64(diskLow(bound)), float64(diskTarget(bound))
	for _, c := range []struct {
		name                    string
		debt, size, added, want float64
	}{
		{"there is room", 0, low - 1, 1000, 0},
		{"deletions have made room", 5000, low - 1, 0, 0},
		{"no writes", 0, target, 0, 0},
		{"the steady state", 0, (low + target) / 2, 1000, 1000},
		{"one large write", 0, (low + target) / 2, bound, (target - low) / 2},
		{"a lowered bound", 0, 2 * bound, 0, 2*bound - target},
	} {
		if got := EvictionDebt(c.debt, 1, c.size, c.added, bound); got != c.want {
			t.Errorf("%s: the debt is %.0f, want %.0f", c.name, got, c.want)
		}
	}
}
