package stats

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

func TestCallCountsOnOneNode(t *testing.T) {
	for _, x := range []struct {
		name             string
		tally            Tally
		forwarded        bool
		leaderCounts     bool
		calls, elsewhere uint64
	}{
		{"local", Untallied, false, false, 1, 0},
		{"run by the leader", TallyDeferred, true, true, 0, 1},
		{"failed before it reached the leader", TallyDeferred, true, false, 1, 0},
		{"counted, then forwarded in vain", Untallied, true, false, 1, 0},
		{"a part", TalliedElsewhere, false, false, 0, 0},
	} {
		c := Counters{Commands: make([]CommandStat, 1)}
		c.CountCall(0, &x.tally)
		c.CountCall(0, &x.tally)
		if x.forwarded {
			c.CountForwarded(0, &x.tally, x.leaderCounts)
		}
		var got Totals
		if c.AddTo(&got); c.Commands[0].Calls != x.calls || got.Forwarded != x.elsewhere {
			t.Errorf("%s: %d calls here and %d elsewhere, want %d and %d", x.name, c.Commands[0].Calls, got.Forwarded, x.calls, x.elsewhere)
		}
	}
}

func TestTotalsAddUpLoops(t *testing.T) {
	c := Counters{Commands: make([]CommandStat, 2)}
	c.CountCall(1, new(Untallied))
	c.Commands[1].Record(time.Microsecond, true)
	c.Commands[1].Record(Untimed, false)
	c.CountLookups(3, 2, 1)
	c.Fetched.Count([]byte("*4\r\n+stale\r\n"))
	var sum Totals
	c.AddTo(&sum)
	c.AddTo(&sum)
	c.AddStat(0, &CommandStat{Rejected: 1})
	c.AddStat(1, new(c.Commands[1]))
	s, called := c.Commands[1], c.Called()
	c.Reset()
	c.AddTo(&sum)
	if !slices.Equal(called, []int{1}) || len(c.Called()) != 0 {
		t.Errorf("the called commands are %v, and %v after a reset; want [1] and none", called, c.Called())
	}
	if s.Calls != 2 || s.Failed != 2 || s.Timed() != 2 || sum.Hits != 4 || sum.Lookups[3] != (Lookups{4, 2}) || sum.Fetched.Stale != 2 {
		t.Errorf("the sum has %d calls, %+v, %d hits, %+v and %+v; want twice the loop's counts", s.Calls, s, sum.Hits, sum.Lookups[3], sum.Fetched)
	}
}

func TestErrorCodesAreLimited(t *testing.T) {
	var e ErrorCounts
	e.Count("")
	for i := range 2 * maxErrorCodes {
		e.Count(strconv.Itoa(i))
	}
	e.Count("0")
	if total, byCode := e.Counts(); total != 2*maxErrorCodes+1 || len(byCode) != maxErrorCodes || byCode["0"] != 2 {
		t.Errorf("%d errors have %d codes, with %d of the first; want %d, %d and 2", total, len(byCode), byCode["0"], 2*maxErrorCodes+1, maxErrorCodes)
	}
}
