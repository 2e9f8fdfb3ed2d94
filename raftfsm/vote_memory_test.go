package raftfsm

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
)

// testLossGuard is a lossGuard whose last index and commit index the test sets.
type testLossGuard struct {
	*lossGuard
	lastIndex, committed uint64
	persisted            []bool
}

func newTestLossGuard(t *testing.T, term, last uint64) *testLossGuard {
	r := &testLossGuard{lastIndex: last}
	g := newIdleGroup(t, Options{Stable: suspicionRecorder{NewMemoryStable().Group(7), &r.persisted}})
	g.sentry.fence.term.Store(term)
	r.lossGuard = g.lossGuard
	r.indexes = func() (last, committed uint64, ok bool) { return r.lastIndex, r.committed, true }
	return r
}

// suspicionRecorder is a stable store that records the writes of keySuspect.
type suspicionRecorder struct {
	raft.StableStore
	writes *[]bool
}

func (s suspicionRecorder) SetUint64(key []byte, v uint64) error {
	if bytes.Equal(key, keySuspect) {
		*s.writes = append(*s.writes, v != 0)
	}
	return s.StableStore.SetUint64(key, v)
}

func (r *testLossGuard) heartbeat(from string, term, last, acknowledged uint64) *raft.AppendEntriesRequest {
	m := &raft.AppendEntriesRequest{Term: term, RPCHeader: raft.RPCHeader{ID: []byte(from), Addr: []byte("address")}}
	m = withProgress(m, leaderProgress{last, acknowledged})
	r.observeLeader(m)
	return m
}

// TestSuspicionEndsAfterCatchingUpWithLeader checks that a replica that may have lost entries stays suspect until it
// has committed up to the last index in the current leader's second heartbeat.
func TestSuspicionEndsAfterCatchingUpWithLeader(t *testing.T) {
	r := newTestLossGuard(t, 5, 10)
	r.beginSuspicion("a test")
	r.committed = 100
	step := func(want bool, what string) {
		t.Helper()
		if r.suspect.Load() != want {
			t.Fatal(what)
		}
	}
	if m := r.heartbeat("a", 5, 20, 0); string(m.Addr) != "address" {
		t.Fatalf("Raft sees %q", m.Addr)
	}
	step(true, "the first heartbeat may predate the restart, and must not end the suspicion")
	r.heartbeat("b", 6, 20, 0)
	step(true, "a new leader's first heartbeat must not end the suspicion")
	r.heartbeat("b", 4, 20, 0)
	r.heartbeat("b", 4, 20, 0)
	step(true, "heartbeats of an earlier term must be ignored")
	r.committed = 29
	r.heartbeat("b", 6, 30, 0)
	r.heartbeat("b", 6, 10, 0)
	step(true, "the target must be the last index in the second heartbeat")
	r.committed = 30
	r.observeLeader(&raft.AppendEntriesRequest{Term: 6, RPCHeader: raft.RPCHeader{Addr: []byte("address")}})
	step(true, "a link's reader must not write to the stable store")
	r.heartbeat("b", 6, 40, 0)
	step(false, "the suspicion did not end after the target was committed")
	if !slices.Equal(r.persisted, []bool{true, false}) {
		t.Fatal(r.persisted)
	}
}

// TestLossOfAcknowledgedEntriesIsDetected checks that a replica becomes suspect if the current leader reports an
// acknowledged index beyond the end of its log.
func TestLossOfAcknowledgedEntriesIsDetected(t *testing.T) {
	r := newTestLossGuard(t, 5, 10)
	r.heartbeat("a", 5, 20, 10)
	if r.suspect.Load() {
		t.Fatal("suspect although the log has all acknowledged entries")
	}
	r.heartbeat("a", 4, 20, 11)
	if r.suspect.Load() {
		t.Fatal("suspect after a heartbeat of an earlier term")
	}
	r.heartbeat("a", 5, 20, 11)
	if !r.suspect.Load() {
		t.Fatal("not suspect although an acknowledged entry is missing")
	}
	r.committed = 20
	r.heartbeat("a", 5, 20, 11)
	if r.suspect.Load() {
		t.Fatal("still suspect after catching up")
	}
}

// lossyGroup is a group of three whose stopped replicas can lose the end of their logs.
type lossyGroup struct {
	t   *testing.T
	net *network
	all []*node
}

func newLossyGroup(t *testing.T) *lossyGroup {
	net, leader, others := threeVoters(t, func(n *node) { n.opts.Timeouts.Stuck = 20 * time.Millisecond })
	return &lossyGroup{t, net, append(others, leader)}
}

// restart reopens a stopped node without the last lose entries of its log. powerLost sets Options.Forgot.
func (l *lossyGroup) restart(n *node, lose int, powerLost bool) {
	l.t.Helper()
	last, _ := n.log.LastIndex()
	if lose > 0 {
		if err := n.log.InmemStore.DeleteRange(last-uint64(lose)+1, last); err != nil {
			l.t.Fatal(err)
		}
	}
	old, _ := n.opts.Transport.(*faultyTransport)
	n.resetProcess()
	_, inner := raft.NewInmemTransportWithTimeout(old.LocalAddr(), time.Second)
	mine := &faultyTransport{inner, l.net}
	for _, other := range l.all {
		w, _ := other.opts.Transport.(*faultyTransport)
		if other == n {
			w = mine
		}
		mine.Connect(w.LocalAddr(), w.InmemTransport)
		w.Connect(mine.LocalAddr(), inner)
	}
	n.opts.Transport, n.opts.Forgot = mine, powerLost
	n.open()
}

func (l *lossyGroup) stop(nodes ...*node) {
	for _, n := range nodes {
		n.close()
	}
}

func (l *lossyGroup) commit(what string) {
	l.t.Helper()
	eventually(l.t, "a write", func() bool { return waitForLeader(l.t, l.all).propose(what).wait(l.t) == nil })
	for _, n := range l.all {
		eventually(l.t, "every replica applies the write", func() bool { return slices.Contains(n.engine.commands(), what) })
	}
}

// entriesAfter returns the number of entries in the node's log after the one with the given command.
func (l *lossyGroup) entriesAfter(n *node, what string) (behind int) {
	l.t.Helper()
	last, _ := n.log.LastIndex()
	for i := last; i > 0; i-- {
		var e raft.Log
		if n.log.GetLog(i, &e) != nil || e.Type != raft.LogCommand {
			continue
		}
		if _, commands, _ := engine.DecodeHeader(e.Data); strings.HasSuffix(string(commands), what) {
			return int(last - i)
		}
	}
	l.t.Fatal(what, "is not in the log")
	return 0
}

// TestMajorityMissingAcknowledgedEntryElectsNoLeader commits an entry on A and C, but not B. A stops, and C loses the
// entry in a power failure. B and C must elect no leader until A returns, so that the entry survives.
func TestMajorityMissingAcknowledgedEntryElectsNoLeader(t *testing.T) {
	synctest.Test(t, testMajorityMissingAcknowledgedEntryElectsNoLeader)
}

func testMajorityMissingAcknowledgedEntryElectsNoLeader(t *testing.T) {
	l := newLossyGroup(t)
	l.commit("first")
	a := waitForLeader(t, l.all)
	rest := slices.DeleteFunc(slices.Clone(l.all), func(n *node) bool { return n == a })
	b, c := rest[0], rest[1]
	l.net.isolate(raft.ServerAddress(b.opts.ID))
	var kept *outcome
	eventually(t, "a write without B", func() bool {
		kept = waitForLeader(t, []*node{a, c}).propose("kept")
		return kept.wait(t) == nil
	})
	eventually(t, "A and C apply the write", func() bool {
		return slices.Contains(c.engine.commands(), "kept") && slices.Contains(a.engine.commands(), "kept")
	})
	l.stop(a, c)
	l.net.heal()
	l.restart(c, l.entriesAfter(c, "kept")+1, true)
	before := c.group.raft().CurrentTerm()
	asked := b.group.raft().CurrentTerm()
	for range 3 { // B and C campaign repeatedly
		eventually(t, "a replica campaigns", func() bool {
			return b.group.raft().State() == raft.Candidate || c.group.raft().State() == raft.Candidate
		})
		if b.group.CanRead() || c.group.CanRead() {
			t.Fatal("a majority without the entry has elected a leader")
		}
	}
	if !c.group.MayHaveForgotten() || c.group.raft().CurrentTerm() != before || b.group.raft().CurrentTerm() != asked {
		t.Fatal("C is no longer suspect, or a term has advanced")
	}
	l.restart(a, 0, false)
	for _, n := range l.all {
		eventually(t, "the write survives", func() bool { return slices.Contains(n.engine.commands(), "kept") })
		eventually(t, "the replica is no longer suspect", func() bool { return !n.group.MayHaveForgotten() })
	}
	l.commit("afterwards")
}

// TestLongestLogWinsAfterPowerLossOnAllVoters makes each voter lose a different number of entries. No leader may be
// elected until all are back; then the one with the longest log wins.
func TestLongestLogWinsAfterPowerLossOnAllVoters(t *testing.T) {
	synctest.Test(t, testLongestLogWinsAfterPowerLossOnAllVoters)
}

func testLongestLogWinsAfterPowerLossOnAllVoters(t *testing.T) {
	l := newLossyGroup(t)
	l.commit("one")
	l.commit("two")
	l.commit("three")
	l.stop(l.all...)
	a, b, c := l.all[0], l.all[1], l.all[2]
	l.restart(a, l.entriesAfter(a, "two")+1, true)
	l.restart(b, l.entriesAfter(b, "three")+1, true)
	for range 3 {
		eventually(t, "a replica campaigns", func() bool {
			return a.group.raft().State() == raft.Candidate || b.group.raft().State() == raft.Candidate
		})
		if a.group.CanRead() || b.group.CanRead() {
			t.Fatal("two suspect voters of three elected a leader")
		}
	}
	l.restart(c, l.entriesAfter(c, "one"), true)
	eventually(t, "the longest log wins", func() bool { return b.group.CanRead() })
	for _, n := range l.all {
		eventually(t, "all agree", n.stateIs("one", "two"))
		eventually(t, "the replica is no longer suspect", func() bool { return !n.group.MayHaveForgotten() })
	}
	l.commit("afterwards")
}

// TestSuspicionSurvivesRestart also checks that a suspect replica rejects TimeoutNow, and is cleared once it catches
// up.
func TestSuspicionSurvivesRestart(t *testing.T) { synctest.Test(t, testSuspicionSurvivesRestart) }

func testSuspicionSurvivesRestart(t *testing.T) {
	l := newLossyGroup(t)
	l.commit("first")
	a := l.all[0]
	l.net.isolate(raft.ServerAddress(a.opts.ID))
	l.stop(a)
	l.restart(a, 0, true)
	if !a.group.MayHaveForgotten() {
		t.Fatal("MayHaveForgotten is false after a power loss")
	}
	l.stop(a)
	l.restart(a, 0, false)
	if !a.group.MayHaveForgotten() {
		t.Fatal("MayHaveForgotten is false after a second restart")
	}
	if err := a.group.sentry.checkIncoming(&raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{Addr: encodeNumber(termPrefix, a.group.raft().CurrentTerm())}}); err == nil || !strings.Contains(err.Error(), "may have lost entries") {
		t.Fatal(err)
	}
	l.net.heal()
	eventually(t, "the replica catches up", func() bool { return !a.group.MayHaveForgotten() })
	l.commit("afterwards")
}

func TestLogEndingBeforeCheckpointMakesReplicaSuspect(t *testing.T) {
	n := newNode(t, "a")
	n.opts.Bootstrap = nil
	n.disk.ok, n.disk.index, n.disk.term, n.disk.configuration, n.disk.configIndex = true, 10, 1, threeServers, 1
	if err := n.opts.Stable.SetUint64(keyCurrentTerm, 1); err != nil {
		t.Fatal(err)
	}
	n.engine = openFakeEngine(n.disk)
	n.opts.Engine = n.engine
	storeEntries(t, n.log, 1, 5, 1)
	n.open()
	defer n.close()
	if !n.group.MayHaveForgotten() {
		t.Fatal("MayHaveForgotten is false although five entries are missing")
	}
}

// TestSoleVoterIsNotSuspectAfterPowerLoss checks that a sole voter, which has no peer to catch up with, serves and logs
// nothing about its votes.
func TestSoleVoterIsNotSuspectAfterPowerLoss(t *testing.T) {
	n := newNode(t, "a")
	var logged bytes.Buffer
	n.opts.Logger = slog.New(slog.NewTextHandler(&logged, nil))
	n.opts.Forgot = true
	n.open().ready()
	forgot := n.group.MayHaveForgotten()
	n.close()
	if forgot {
		t.Fatal("MayHaveForgotten is true for a sole voter")
	}
	if s := logged.String(); strings.Contains(s, "votes") {
		t.Errorf("unexpected log output:\n%s", s)
	}
}
