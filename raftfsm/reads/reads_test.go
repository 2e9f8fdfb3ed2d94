package reads

import (
	"reflect"
	"testing"
	"time"
)

const (
	ms     = time.Millisecond
	length = 100 * ms
)

func at(d time.Duration) Time { return Time{d, d} }

func TestLeaderDecides(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*Leader, *Message)
		want   Verdict
	}{
		{"two of three voters", func(*Leader, *Message) {}, Confirmed},
		{"Q1: a later term", func(_ *Leader, m *Message) { m.Term++ }, Refused},
		{"Q1: four voters", func(l *Leader, _ *Message) { l.Voters = 4 }, Wait},
		{"Q1: a learner", func(l *Leader, _ *Message) { l.SenderVotes = false }, Wait},
		{"Q1: a suspect voter", func(_ *Leader, m *Message) { m.Flags = 0 }, Wait},
		{"Q1: a configuration change", func(l *Leader, _ *Message) { l.Changing = true }, Wait},
		{"Q2: no entry of the term", func(l *Leader, _ *Message) { l.Serving = false }, Refused},
		{"a removed replica", func(l *Leader, _ *Message) { l.SenderKnown = false }, Refused},
		{"five voters and a lease", func(l *Leader, _ *Message) { l.Voters, l.HoldsLease = 5, true }, Leased},
	} {
		l, m := Leader{Term: 4, Serving: true, Voters: 3, SenderKnown: true, SenderVotes: true}, Message{Term: 4, Flags: Vouches}
		if c.change(&l, &m); l.Decide(m) != c.want {
			t.Errorf("%s: verdict %d, want %d", c.name, l.Decide(m), c.want)
		}
	}
}

// appendEntries appends one entry for each character: '^' starts a term, '.' is another entry without a command, '*' may
// change any key, and a letter changes that key.
func appendEntries(l *Log, index, term uint64, entries string) *Log {
	for i, c := range entries {
		l.Append(Entry{Position{index + uint64(i), term}, c != '^' && c != '.', c == '^', keysOf(c), false}, 0)
	}
	return l
}

func keysOf(c rune) Keys { return Keys{Cells: []uint16{uint16(c)}, All: c == '*'} }

func TestUnappliedEntriesAffectReads(t *testing.T) {
	for _, c := range []struct {
		entries string
		applied uint64
		key     rune
		want    bool
	}{
		{"^ab", 2, 'b', true},
		{"^ab", 2, 'a', false},
		{"^aba", 3, 'a', true},
		{"^a*b", 2, 'c', true},
		{"^a*b", 3, 'c', false},
		{"^ab", 2, '*', true},
		{"^ab.", 3, '*', false},
	} {
		if got := appendEntries(new(Log), 1, 1, c.entries).Affects(keysOf(c.key), c.applied); got != c.want {
			t.Errorf("%s, applied up to %d: Affects(%c) = %t, want %t", c.entries, c.applied, c.key, got, c.want)
		}
	}
	l := appendEntries(appendEntries(new(Log), 1, 1, "^aa*b"), 3, 2, "^")
	if !l.Affects(keysOf('a'), 0) || l.Affects(keysOf('a'), 2) || l.Affects(keysOf('*'), 2) {
		t.Error("after a truncation, exactly the remaining entries must affect reads")
	}
}

func TestLeaderAnnouncesOnlyAppliedEntries(t *testing.T) {
	l := appendEntries(appendEntries(new(Log), 1, 1, "^ab"), 4, 2, "^.c.d")
	for _, c := range []struct{ commit, applied, want uint64 }{{3, 0, 3}, {8, 0, 5}, {8, 6, 7}, {6, 6, 6}, {8, 8, 8}} {
		if got := l.Announceable(c.commit, c.applied); got != c.want {
			t.Errorf("Announceable(%d, %d) = %d, want %d", c.commit, c.applied, got, c.want)
		}
	}
}

func TestUncommittedEntriesDoNotReachAnIndex(t *testing.T) {
	l := appendEntries(appendEntries(new(Log), 1, 1, "^a"), 3, 2, "^.")
	if l.NoteCommit(Position{4, 3}); l.Reached(4, 2) {
		t.Error("entries of term 2 stand in for those that the leader of term 3 has committed")
	}
	if appendEntries(l, 3, 3, "^."); !l.Reached(4, 2) || l.Reached(4, 1) {
		t.Error("the index must be reached exactly when the last command before it is applied")
	}
}

// grantToB returns grants in which b holds a lease from time 0, and has the log up to index 5.
func grantToB(t *testing.T) *Grants {
	g := &Grants{Length: length}
	g.Acknowledge("b", Position{5, 2}, 0, 0)
	if got, floor := g.Grant(1, "b", Position{5, 2}, 0, time.Hour); got != length || floor != 5 {
		t.Fatalf("granted %v from index %d, want %v from 5", got, floor, length)
	}
	return g
}

func TestCommitWaitsForHolders(t *testing.T) {
	for _, c := range []struct {
		name      string
		event     func(*Grants)
		now, want time.Duration
	}{
		{"the holder lacks the entry", func(*Grants) {}, 30 * ms, 70 * ms},
		{"the lease has ended", func(*Grants) {}, length, 0},
		{"the holder has it", func(g *Grants) { g.Acknowledge("b", Position{6, 2}, 0, 0) }, 0, 0},
		{"an earlier term", func(g *Grants) { g.Acknowledge("b", Position{6, 1}, 0, 0) }, 0, length},
		{"the lease is returned", func(g *Grants) { g.Return(1) }, 0, 0},
		{"a return on another link", func(g *Grants) { g.Return(2) }, 0, length},
		{"a stuck holder renews once", func(g *Grants) {
			g.Grant(1, "b", Position{6, 2}, 20*ms, time.Hour)
			g.Grant(1, "b", Position{6, 2}, 40*ms, time.Hour)
		}, length, 20 * ms},
	} {
		g := grantToB(t)
		ack := g.Acknowledge("c", Position{6, 2}, 0, 0)
		c.event(g)
		if got := g.Release(&ack, c.now); got != c.want {
			t.Errorf("%s: the acknowledgement waits for %v, want %v", c.name, got, c.want)
		}
	}
}

func TestGrantCoversEarlyEntriesAndEndsWithTheLeadersLease(t *testing.T) {
	g := grantToB(t)
	g.Return(1)
	g.Acknowledge("c", Position{7, 2}, 0, 0)
	if got, floor := g.Grant(1, "b", Position{5, 2}, 10*ms, 40*ms); got != 30*ms || floor != 7 {
		t.Errorf("granted %v from index %d, want 30ms from 7", got, floor)
	}
}

func TestSlowHolderLosesItsLease(t *testing.T) {
	for delay, wantDelayed := range map[time.Duration][2]int{2 * ms: {1000, 1000}, 8 * ms: {20, 80}, 50 * ms: {4, 20}} {
		g, delayed := grantToB(t), 0
		for i := range uint64(1000) {
			now, next := time.Duration(i)*60*ms, Position{6 + i, 2}
			g.Grant(1, "b", Position{5 + i, 2}, now, time.Hour)
			ack := g.Acknowledge("c", next, now, ms)
			if ack.OnQuorum = true; g.Release(&ack, now) > 0 {
				delayed++
			}
			g.Acknowledge("b", next, now+delay, delay)
			g.Release(&ack, now+delay)
		}
		if delayed < wantDelayed[0] || delayed > wantDelayed[1] {
			t.Errorf("%d of 1000 writes waited for a holder that is %v slower, want %d to %d", delayed, delay, wantDelayed[0], wantDelayed[1])
		}
	}
}

func TestHolderUsesItsLease(t *testing.T) {
	for _, c := range []struct {
		name     string
		logTerm  uint64
		floor    uint64
		now      time.Duration
		returned bool
		want     bool
	}{
		{"within the lease", 2, 3, 89 * ms, false, true},
		{"L4: counted from the request, less the margin", 2, 3, 90 * ms, false, false},
		{"L3: without the floor", 2, 4, 60 * ms, false, false},
		{"L3: with another leader's entry", 1, 3, 60 * ms, false, false},
		{"L5: recalled while the grant was in flight", 2, 3, 60 * ms, true, false},
	} {
		f := Follower{Term: 2, LeaseLength: length}
		q := f.Ask(at(0), 2, true, nil)
		if c.returned {
			f.ReturnLease()
		}
		f.Receive(Message{ID: q.ID, Index: 1, Lease: length, Floor: c.floor}, at(50*ms))
		if got := f.HoldsLease(c.now, appendEntries(new(Log), 1, c.logTerm, "^ab")); got != c.want {
			t.Errorf("%s: HoldsLease = %t, want %t", c.name, got, c.want)
		}
	}
}

func TestDistantLearnerAsksForNoLease(t *testing.T) {
	for roundTrip, want := range map[time.Duration]bool{ms: true, 30 * ms: false} {
		f := Follower{Term: 2, LeaseLength: length}
		first := f.Ask(at(0), 2, false, nil)
		f.Receive(Message{ID: first.ID, Index: 1}, at(roundTrip))
		if second := f.Ask(at(length), 2, false, nil); first.Flags != 0 || (second.Flags == WantsLease) != want {
			t.Errorf("at %v: flags %b and %b, want a lease in the second request: %t", roundTrip, first.Flags, second.Flags, want)
		}
	}
}

func TestLaggingFollowerStopsAsking(t *testing.T) {
	f, l, now := Follower{Term: 2}, new(Log), time.Duration(0)
	l.NoteCommit(Position{9, 2})
	for ; f.MayAsk(now) && now < time.Second; now += 50 * ms {
		f.Receive(Message{ID: f.Ask(at(now), 2, true, func(Proof, bool) {}).ID, Index: 9}, at(now+ms))
		early, late := f.Finish(nil, now+2*ms, l, 8), f.Finish(nil, now+45*ms, l, 8)
		if len(early) != 0 || len(late) != 1 || late[0].OK {
			t.Fatalf("results %v and %v, want none and one failure", early, late)
		}
	}
	if now != 200*ms || !f.MayAsk(now+minSuspension) {
		t.Errorf("the follower stopped asking after %v, want 200ms, and for %v", now, minSuspension)
	}
}

func FuzzMessage(f *testing.F) {
	f.Add(Message{Reply, 1, 2, 3, 4, 5, 6, -7, 8, []byte("data")}.Append(nil))
	f.Add([]byte{4, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 255, 255, 127})
	f.Fuzz(func(t *testing.T, b []byte) {
		m, ok := ParseMessage(b)
		if !ok {
			return
		}
		if again, ok := ParseMessage(m.Append(nil)); !ok || !reflect.DeepEqual(again, m) {
			t.Errorf("decoded %+v, want %+v", again, m)
		}
	})
}
