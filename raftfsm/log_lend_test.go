package raftfsm

import (
	"fmt"
	"testing"
	"time"
)

// TestBackupPinsRetainLowestIndex checks that the log is pinned at the lowest index of all exports and unexpired
// leases, and that the number of leases is bounded.
func TestBackupPinsRetainLowestIndex(t *testing.T) {
	l := &backupPins{}
	want := func(now time.Duration, index uint64) {
		t.Helper()
		if at := l.lowest(now); at != index {
			t.Fatalf("lowest(%v) = %d, want %d", now, at, index)
		}
	}
	want(0, endedLease)
	x := &Export{}
	l.set(x, 0)
	want(0, 0)
	l.set(x, 7)
	l.renew(0, "", 9)
	want(0, 7)
	l.remove(x)
	want(0, 9)
	l.renew(leasePeriod, "", 20)
	want(LendTime-1, 9)
	want(LendTime, 20)
	want(LendTime+leasePeriod, endedLease)

	// A client that reads the log without pause retains little more than the last LendTime of it.
	const first, last = 1000, 2000
	for second := first; second <= last; second++ {
		l.renew(time.Duration(second)*time.Second, "", uint64(second))
	}
	if len(l.mu.leases) > maxLogLeases {
		t.Errorf("%d leases are tracked, want at most maxLogLeases", len(l.mu.leases))
	}
	want(last*time.Second, last-uint64(LendTime/time.Second))
}

// TestLogIsRetainedAfterExport checks that a sole replica keeps the entries after an export's index across checkpoints,
// also right after the export is closed.
func TestLogIsRetainedAfterExport(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	write := func() {
		t.Helper()
		for range 5 {
			if err := n.propose("x").wait(t); err != nil {
				t.Fatal(err)
			}
		}
		if err := n.group.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	write()
	x, err := n.group.Export()
	if err != nil {
		t.Fatal(err)
	}
	state := x.Index()
	for range 2 {
		write()
		if first := firstLogIndex(n); first > state {
			t.Errorf("the log begins at %d, and the export ends at %d", first, state)
		}
		if x != nil {
			if err := x.Close(); err != nil {
				t.Fatal(err)
			}
			x = nil
		}
	}
	if before, entries, err := n.group.ReadSettled(state, 1<<20, func() {}); err != nil || before == 0 || len(entries) < 10 {
		t.Errorf("%d entries after %d of term %d, %v", len(entries), state, before, err)
	}
}

// TestNamedLogLeasesAdvanceEndAndExpire also checks that an ended lease cannot be renewed, and that the number of names
// is bounded.
func TestNamedLogLeasesAdvanceEndAndExpire(t *testing.T) {
	var now time.Duration
	g := &Group{opts: Options{Uptime: func() time.Duration { return now }}}
	want := func(index uint64) {
		t.Helper()
		if got := g.backupPins.lowest(now); got != index {
			t.Fatalf("the log is retained from %d, want %d", got, index)
		}
	}
	g.RenewLogLease("a", 5)
	g.RenewLogLease("b", 7)
	want(5)
	g.RenewLogLease("a", 9)
	want(7)
	g.EndLogLease("b")
	want(9)
	g.RenewLogLease("b", 8) // a request that was in progress
	g.EndLogLease("a")
	want(endedLease)

	for i := range uint64(2 * maxLogLeases) {
		g.RenewLogLease(fmt.Sprint(i), 1000-i)
	}
	if got := len(g.backupPins.mu.leases); got != maxLogLeases+1 {
		t.Errorf("%d leases are remembered, want %d names and one for the others", got, maxLogLeases)
	}
	want(1000 - 2*maxLogLeases + 1)
	now += LendTime
	want(endedLease)
}
