package scrub

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestFindMinority(t *testing.T) {
	for _, c := range []struct {
		sums     []uint64
		members  int
		minority []int
		equal    bool
	}{
		{[]uint64{1, 1, 1}, 3, nil, true},
		{[]uint64{1, 1}, 5, nil, true},
		{[]uint64{2, 1, 1}, 3, []int{0}, false},
		{[]uint64{1, 2}, 3, nil, false},
		{[]uint64{1, 2, 3}, 3, nil, false},
		{[]uint64{1, 1, 2}, 5, nil, false}, // the missing replicas may agree with the third
		{[]uint64{1, 2, 1, 3, 1}, 5, []int{1, 3}, false},
	} {
		if minority, equal := findMinority(c.sums, make([]raft.Server, c.members)); !slices.Equal(minority, c.minority) || equal != c.equal {
			t.Errorf("%v of %d members: got %v, %t, want %v, %t", c.sums, c.members, minority, equal, c.minority, c.equal)
		}
	}
}

func TestScrubSchedule(t *testing.T) {
	const week = 7 * 24 * time.Hour
	first := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	var p scrubPass
	wantDue := func(after, interval time.Duration, want bool) {
		t.Helper()
		if got := p.isDue(first.Add(after), first, interval); got != want {
			t.Errorf("%+v, %v after the first is due: got %t, want %t", p, after, got, want)
		}
	}
	wantDue(-time.Minute, week, false)
	wantDue(0, week, true)
	p.begin(first)
	wantDue(time.Minute, week, true) // it resumes
	wantDue(time.Minute, 0, false)
	p.complete(first.Add(time.Hour))
	wantDue(week-time.Minute, week, false)
	wantDue(week, week, true)
	p.LastFindings = 1
	wantDue(time.Hour, week, false)
	wantDue(time.Hour+recheckDelay, week, true)
}
