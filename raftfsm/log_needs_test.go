package raftfsm

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestAllReplicasRetainTheLogForAnAbsentMember checks that a member which has missed far more than keepBytes catches up from
// the log of a later leader, and that the log is released once the member has missed more than a limit.
func TestAllReplicasRetainTheLogForAnAbsentMember(t *testing.T) {
	for _, c := range []struct {
		name     string
		limits   CatchUpLimits
		installs int
	}{
		{"within the limits", CatchUpLimits{MemberBytes: 100_000, Entries: 1000}, 0},
		{"too many bytes", CatchUpLimits{MemberBytes: 3000, Entries: 1000}, 1},
		{"too many entries", CatchUpLimits{MemberBytes: 100_000, Entries: 20}, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testAbsentMember(t, c.limits, c.installs) })
		})
	}
}

func testAbsentMember(t *testing.T, limits CatchUpLimits, installs int) {
	network, leader, others := threeVoters(t, func(n *node) {
		n.opts.retain(500, maxPinBytes)
		n.opts.CatchUpLimits = func() CatchUpLimits { return limits }
	})
	successor, absent := others[0], others[1]
	present := []*node{leader, successor}
	commit(t, present, "first")
	eventually(t, "the write is applied", absent.stateIs("first"))
	network.isolate(raft.ServerAddress(absent.opts.ID))
	writeAndCut := func() {
		for i := range 30 {
			commit(t, present, fmt.Sprintf("%0100d", i))
		}
		time.Sleep(time.Second) // for the announcement
		for _, n := range present {
			eventually(t, "a checkpoint", func() bool { return n.group.Checkpoint() == nil })
		}
	}
	writeAndCut()
	eventually(t, "a transfer", func() bool {
		_ = leader.group.TransferLeadership(successor.opts.ID, raft.ServerAddress(successor.opts.ID))
		return successor.group.CanRead()
	})
	writeAndCut()
	writeAndCut()
	for _, n := range present {
		if kept := n.disk.index - firstLogIndex(n); installs > 0 && kept > 8 {
			t.Errorf("%s retains %d entries for a member that needs a copy", n.opts.ID, kept)
		}
	}
	network.heal()
	eventually(t, "the member catches up", func() bool { return slices.Equal(absent.engine.commands(), successor.engine.commands()) })
	if got := absent.engine.installed(); got != installs {
		t.Errorf("the member has installed %d snapshots, want %d", got, installs)
	}
	writeAndCut()
	if kept := successor.disk.index - firstLogIndex(successor); kept > 8 {
		t.Errorf("%d entries are retained after the member has caught up", kept)
	}
}

// A follower may open the copy of an earlier leader just after the current one has found the end of its old log.
func TestLeaderContinuesAfterACopyThatItHasNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, leader, others := threeVoters(t, stableLeader, func(n *node) { n.opts.retain(1<<20, maxPinBytes) })
		present, copied := []*node{leader, others[0]}, others[1]
		commit(t, present, "first")
		eventually(t, "the write is applied", copied.stateIs("first"))
		network.isolate(raft.ServerAddress(copied.opts.ID))
		for i := range 30 {
			commit(t, present, fmt.Sprint(i))
		}
		eventually(t, "a checkpoint", func() bool { return leader.group.Checkpoint() == nil })
		pinned, err := leader.engine.PinCheckpoint()
		var stream bytes.Buffer
		if err == nil {
			_, err = pinned.Write(&stream)
		}
		if err != nil {
			t.Fatalf("the checkpoint is unreadable: %v", err)
		}
		o := offer{shard: leader.opts.Group, term: leader.group.Term()}
		o.index, o.termAtIndex = pinned.Header().Index, pinned.Header().Term
		sendSnapshot(t, copied, o, stream.Bytes())
		commit(t, present, "last")
		network.heal()
		eventually(t, "the member catches up", func() bool { return slices.Equal(copied.engine.commands(), leader.engine.commands()) })
		if got := copied.engine.installed(); got != 1 {
			t.Errorf("the member has installed %d snapshots, want 1", got)
		}
	})
}

func TestNewLeaderInheritsACopy(t *testing.T) {
	var tracker needTracker
	tracker.record(logNeeds{member: 900, copied: 100})
	l := leaderLog{term: 5, firstIndex: 50, maxSilence: time.Minute}
	expect := func(when string, want uint64, members ...memberState) {
		t.Helper()
		if got := tracker.asLeader(l, members).copied; got != want {
			t.Fatalf("%s: the log is retained from %d, want %d", when, got, want)
		}
	}
	expect("before any response", 100, memberState{}, memberState{})
	l.now = time.Hour
	former := memberState{} // the former leader is down
	expect("during the copy", 100, former, memberState{heardAt: l.now})
	expect("during the catch-up", 400, former, memberState{heardAt: l.now, matchIndex: 400})
	expect("after it", 0, former, memberState{heardAt: l.now, matchIndex: 1000, isCaughtUp: true})
	expect("during a later lag", 0, former, memberState{heardAt: l.now, matchIndex: 1000})
}

func TestLagTimer(t *testing.T) {
	var timer lagTimer
	for _, step := range []struct {
		second        time.Duration
		match, commit uint64
		want          bool
	}{
		{0, 10, 20, false},
		{1, 20, 30, false}, // it is always a little behind
		{2, 30, 40, false},
		{4, 31, 50, false},
		{5, 32, 60, true},
		{6, 40, 70, true}, // it has reached an old target
		{7, 60, 80, true},
		{8, 70, 90, false}, // and then a new one in time
		{20, 71, 90, true},
		{21, 90, 90, false},
	} {
		timer.observe(step.match, step.commit, step.second*time.Second, 2*time.Second)
		if got := timer.isLagging(); got != step.want {
			t.Fatalf("%+v: lagging is %t", step, got)
		}
	}
}
