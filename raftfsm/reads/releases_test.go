package reads

import (
	"testing"
	"time"
)

func TestReleasesBoundTheLeadersReads(t *testing.T) {
	const term = 3
	var r Releases
	check := func(situation string, applied uint64, want time.Duration) {
		t.Helper()
		if got := r.Horizon(term, applied).Applied; got != want {
			t.Errorf("%s: the horizon is %d, want %d", situation, got, want)
		}
	}
	check("without releases", 9, JustArrived)
	r.Add(1, Position{10, term}, 100)
	r.Add(1, Position{12, term}, 200)
	r.Add(2, Position{12, term}, 200)
	check("before the first release is applied", 9, 99)
	check("after it", 10, 199)
	r.NoteEcho(1, 300, Progress{10, 12})
	check("with one of two echoes", 10, 199)
	r.NoteEcho(3, 300, Progress{10, 12})
	check("with the echo of a follower's new link", 10, 199)
	r.NoteEcho(2, 310, Progress{11, 12})
	check("with an echo beyond the applied index", 10, 199)
	check("with both echoes", 11, 300)
	if got := r.Horizon(term, 11).Begun; got != 199 {
		t.Errorf("the horizon of begun entries is %d, want 199", got)
	}
	check("after the last release", 12, JustArrived)
	if pending, last := r.Advance(term, 10), r.Last(term); !pending || last != 12 {
		t.Errorf("Advance = %t and Last = %d, want true and 12", pending, last)
	}
	if pending := r.Advance(term+1, 10); pending {
		t.Error("releases are pending in the next term")
	}
}

func TestMayRelease(t *testing.T) {
	for _, c := range []struct {
		leader Leader
		want   bool
	}{
		{Leader{Serving: true, Votes: true, Voters: 2}, true},
		{Leader{Serving: true, Votes: true, Voters: 3}, true},
		{Leader{Serving: true, Votes: true, Voters: 4}, false},
		{Leader{Serving: true, Votes: true, Voters: 3, Changing: true}, false},
		{Leader{Serving: true, Votes: true, Voters: 3, UsesLeases: true}, false},
		{Leader{Serving: true, Voters: 3}, false},
		{Leader{Votes: true, Voters: 3}, false},
	} {
		if got := c.leader.MayRelease(); got != c.want {
			t.Errorf("%+v: MayRelease = %t, want %t", c.leader, got, c.want)
		}
	}
}
