package plan

import "testing"

func TestMayReplace(t *testing.T) {
	for _, c := range []struct {
		successor, leader Fitness
		required, balance bool
	}{
		{Fit, Fit, true, true},
		{UnfitRecovering, Fit, true, false},
		{UnfitIndexing, Fit, false, false},
		{UnfitIndexing, UnfitIndexing, true, false},
		{UnfitSlow, Fit, false, false},
		{UnfitSlow, UnfitSlow, false, false},
		{UnfitFailed, UnfitSlow, false, false},
		{UnfitStarting, Fit, false, false},
		{UnfitSlow, UnfitDamaged, true, false},
		{UnfitStarting, UnfitStopping, true, false},
		{UnfitStalled, UnfitStopping, false, false},
		{UnfitStopping, UnfitStopping, false, false},
		{"from-a-later-release", Fit, false, false},
	} {
		if required, balance := c.successor.MayReplace(c.leader, false), c.successor.MayReplace(c.leader, true); required != c.required || balance != c.balance {
			t.Errorf("%s may replace %s: %t, and for balance %t; want %t and %t", c.successor, c.leader, required, balance, c.required, c.balance)
		}
	}
}
