package raftfsm

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// ioStall simulates a stalled disk: wait blocks from begin until release.
type ioStall struct{ until atomic.Pointer[chan struct{}] }

func (j *ioStall) begin() (release func()) {
	c := make(chan struct{})
	j.until.Store(&c)
	return func() {
		if j.until.CompareAndSwap(&c, nil) {
			close(c)
		}
	}
}

func (j *ioStall) wait() {
	if c := j.until.Load(); c != nil {
		<-*c
	}
}

type stallingStable struct {
	raft.StableStore
	stall *ioStall
}

func (s stallingStable) Set(key, value []byte) error {
	s.stall.wait()
	return s.StableStore.Set(key, value)
}

func (s stallingStable) SetUint64(key []byte, v uint64) error {
	s.stall.wait()
	return s.StableStore.SetUint64(key, v)
}

// TestLeaderWithStalledLogStepsDown checks that the leader stops serving and fails its proposals, that the other voters
// elect a new leader, and that the old one follows once its disk recovers.
func TestLeaderWithStalledLogStepsDown(t *testing.T) {
	synctest.Test(t, testLeaderWithStalledLogStepsDown)
}

func testLeaderWithStalledLogStepsDown(t *testing.T) {
	stalls := map[raft.ServerID]*ioStall{}
	_, leader, others := threeVoters(t, func(n *node) {
		j := &ioStall{}
		stalls[n.opts.ID] = j
		n.log.onStore = func([]*raft.Log) error { j.wait(); return nil }
		n.opts.Timeouts.Stuck = 20 * time.Millisecond
	})
	release := stalls[leader.opts.ID].begin()
	defer release()
	doubtful := leader.propose("doubtful")
	if err := doubtful.wait(t); !errors.Is(err, ErrIndeterminate) {
		t.Fatal(err)
	}
	if leader.group.CanRead() || leader.group.State() == raft.Leader || leader.group.LeaderTerm() != 0 {
		t.Fatal("a stalled leader still reports that it leads")
	}
	refused := leader.propose("refused")
	if err := refused.wait(t); !errors.Is(err, ErrNotLeader) {
		t.Fatal(err)
	}
	if v, _ := leader.prove(); !errors.Is(<-v, ErrNotLeader) {
		t.Fatal("Prove on a stalled leader did not return ErrNotLeader")
	}
	eventuallyCommits(t, others, "certain")
	eventually(t, "the stalled replica knows the new leader", func() bool {
		_, id := leader.group.Leader()
		return id == waitForLeader(t, others).opts.ID
	})
	release()
	all := append(others, leader)
	eventually(t, "the old leader follows", func() bool { return slices.Contains(leader.engine.commands(), "certain") })
	if err := waitForLeader(t, all).propose("afterwards").wait(t); err != nil && !errors.Is(err, ErrIndeterminate) && !errors.Is(err, ErrNotLeader) {
		t.Fatal(err)
	}
	eventually(t, "all agree", func() bool {
		return leader.stateIs(others[0].engine.commands()...)() && leader.stateIs(others[1].engine.commands()...)()
	})
	if slices.Contains(leader.engine.commands(), "doubtful") || slices.Contains(leader.engine.commands(), "refused") {
		t.Fatal(leader.engine.commands())
	}
	doubtful.checkDoneOnce(t)
	refused.checkDoneOnce(t)
}

// TestLeaderWithStalledStableStoreStepsDown stalls the stable store while the leader persists the new term during a
// leadership transfer. It must stop serving, and follow once the store recovers.
func TestLeaderWithStalledStableStoreStepsDown(t *testing.T) {
	synctest.Test(t, testLeaderWithStalledStableStoreStepsDown)
}

func testLeaderWithStalledStableStoreStepsDown(t *testing.T) {
	stalls := map[raft.ServerID]*ioStall{}
	_, leader, others := threeVoters(t, func(n *node) {
		j := &ioStall{}
		stalls[n.opts.ID] = j
		n.opts.Stable = stallingStable{n.opts.Stable, j}
		n.opts.Timeouts.Stuck = 20 * time.Millisecond
	})
	release := stalls[leader.opts.ID].begin()
	defer release()
	handed := make(chan error, 1)
	go func() {
		handed <- leader.group.TransferLeadership(others[0].opts.ID, raft.ServerAddress(others[0].opts.ID))
	}()
	next := waitForLeader(t, others)
	if err := next.propose("certain").wait(t); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a stalled leader does not serve", func() bool { return !leader.group.CanRead() }) // the new leader may be ready first
	release()
	<-handed // either result is acceptable
	eventually(t, "the old leader follows", leader.stateIs("certain"))
}

// TestSoleVoterWaitsForStalledDisk checks that a sole voter stays leader, and that its proposal completes once the disk
// recovers.
func TestSoleVoterWaitsForStalledDisk(t *testing.T) {
	n := newNode(t, "a")
	j := &ioStall{}
	n.log.onStore = func([]*raft.Log) error { j.wait(); return nil }
	n.opts.Timeouts.Disk = time.Millisecond
	n.open().ready()
	defer n.close()
	release := j.begin()
	o := n.propose("slow")
	eventually(t, "the disk stalls", n.group.opts.Stalled)
	n.group.reapOnce(n.group.checkDiskStall(false), new(entryProgress))
	if !n.group.CanRead() || n.group.State() != raft.Leader || o.doneCalls.Load() != 0 {
		t.Fatal("a sole voter stepped down or failed its proposal")
	}
	release()
	if err := o.wait(t); err != nil {
		t.Fatal(err)
	}
}
