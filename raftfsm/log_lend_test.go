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
	want := func(now time.Duration, index uint64, ok bool) {
		t.Helper()
		if at, is := l.lowest(now); at != index || is != ok {
			t.Fatalf("lowest(%v) = %d, %v; want %d, %v", now, at, is, index, ok)
		}
	}
	want(0, 0, false)
	x := &Export{}
	l.pinExport(x, 0)
	want(0, 0, true)
	l.pinExport(x, 7)
	l.addLease(1, logLease{9, 10})
	want(1, 7, true)
	l.unpinExport(x)
	want(1, 9, true)
	l.addLease(2, logLease{20, 12})
	want(2, 9, true)
	want(11, 20, true)
	want(12, 0, false)
	for i := range time.Duration(10 * maxLogLeases) {
		l.addLease(12+i, logLease{30 + uint64(i), 1000 + i})
	}
	if len(l.leases) > maxLogLeases {
		t.Errorf("%d leases are tracked, want at most maxLogLeases", len(l.leases))
	}
	want(999, 30, true)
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
	want := func(index uint64, ok bool) {
		t.Helper()
		if gotIndex, gotOK := g.backupPins.lowest(now); gotIndex != index || gotOK != ok {
			t.Fatalf("the log is retained from %d (%v), want %d (%v)", gotIndex, gotOK, index, ok)
		}
	}
	g.RenewLogLease("a", 5)
	g.RenewLogLease("b", 7)
	want(5, true)
	g.RenewLogLease("a", 9)
	want(7, true)
	g.EndLogLease("b")
	want(9, true)
	g.RenewLogLease("b", 8) // a request that was in progress
	g.EndLogLease("a")
	want(0, false)

	for i := range uint64(2 * maxLogLeases) {
		g.RenewLogLease(fmt.Sprint(i), 1000-i)
	}
	if got := len(g.backupPins.named); got != maxLogLeases {
		t.Errorf("%d names are remembered, want %d", got, maxLogLeases)
	}
	want(1000-2*maxLogLeases+1, true)
	now += LendTime
	want(0, false)
}
