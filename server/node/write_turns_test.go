package node

import "testing"

func TestThrottledLoopsTakeTurns(t *testing.T) {
	var turns writeTurns
	for i, c := range []struct {
		loop                     int
		available, overdue, want bool
	}{
		{0, true, false, true},
		{1, false, false, false},
		{2, false, false, false},
		{0, true, false, false}, // it is woken first, but has come last
		{2, true, false, false},
		{1, true, false, true},
		{1, true, false, false},
		{0, true, true, true}, // loop 2 has missed its turn
		{1, true, false, true},
	} {
		if got := turns.take(c.loop, c.available, c.overdue); got != c.want {
			t.Fatalf("step %d, %+v: got %t", i, c, got)
		}
	}
}
