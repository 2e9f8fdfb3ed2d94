package raftfsm

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestHeldGateSubmitsRestorePointFirst checks that a hold queues all batches, that only its owner releases it, and that
// the restore point's batch is then submitted first.
func TestHeldGateSubmitsRestorePointFirst(t *testing.T) {
	var submitted []uint64
	g := newGate(func(s sealedBatch) { submitted = append(submitted, s.number) })
	g.enqueue(sealedBatch{number: 1}, nil)
	if !g.acquireHold(5) || g.acquireHold(6) || !g.isHeldBy(5) {
		t.Fatal("a hold must be exclusive")
	}
	g.enqueue(sealedBatch{number: 2}, nil)
	g.noteCommitted(1)
	g.reset()
	g.resetIfStuck()
	g.resetIfStuck()
	g.enqueue(sealedBatch{number: 3}, nil)
	g.enqueue(sealedBatch{number: 4, jumpQueue: true}, nil)
	if !slices.Equal(submitted, []uint64{1}) {
		t.Fatalf("submitted %v during the hold, want [1]", submitted)
	}
	if g.releaseHold(6) || !g.releaseHold(5) || g.releaseHold(5) {
		t.Error("only the owner may release a hold, and only once")
	}
	if !slices.Equal(submitted, []uint64{1, 4, 2, 3}) {
		t.Errorf("submitted %v, want [1 4 2 3]", submitted)
	}
}

// markRestorePoint calls Group.Mark with the test timeout.
func markRestorePoint(n *node, h Hold) (index, term uint64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	return n.group.Mark(ctx, h, 0, func() {})
}

// TestRestorePointPrecedesHeldWrites also checks that a hold can be used only once, and that Mark works without a hold.
func TestRestorePointPrecedesHeldWrites(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	if err := n.propose("before").wait(t); err != nil {
		t.Fatal(err)
	}
	h, err := n.group.Hold(MaxHold)
	if err != nil {
		t.Fatal(err)
	}
	held := n.propose("held")
	last := n.engine.AppliedIndex()
	index, term, err := markRestorePoint(n, h)
	if errors.Is(err, ErrHoldLost) {
		t.Skip("the machine was slower than the longest hold")
	}
	if err != nil || index != last+1 || term != h.Term {
		t.Errorf("restore point at index %d, term %d, error %v; want it right after entry %d", index, term, err, last)
	}
	if err := held.wait(t); err != nil || n.engine.AppliedIndex() != index+1 {
		t.Errorf("held write: error %v, applied at %d; want it right after the restore point", err, n.engine.AppliedIndex())
	}
	if _, _, err := markRestorePoint(n, h); !errors.Is(err, ErrHoldLost) {
		t.Errorf("second Mark with the same hold: got %v, want ErrHoldLost", err)
	}
	if again, _, err := markRestorePoint(n, Hold{}); err != nil || again != index+2 {
		t.Errorf("without a hold: %d, %v", again, err)
	}
}

// TestHoldEndsOnReleaseOrExpiry checks that held writes then proceed and Mark fails with ErrHoldLost. Invalid durations
// are rejected.
func TestHoldEndsOnReleaseOrExpiry(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	for _, d := range []time.Duration{0, -1, MaxHold + 1} {
		if _, err := n.group.Hold(d); err == nil {
			t.Errorf("Hold accepted the duration %v", d)
		}
	}
	for _, release := range []bool{true, false} {
		h, err := n.group.Hold(10 * time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		held := n.propose("held")
		if release {
			n.group.Release(h)
		}
		if err := held.wait(t); err != nil {
			t.Error(err)
		}
		n.group.Release(h)
		if _, _, err := markRestorePoint(n, h); !errors.Is(err, ErrHoldLost) {
			t.Errorf("released %v: %v", release, err)
		}
	}
	if _, err := n.group.Hold(MaxHold); err != nil { // Close must not wait beyond the end of this hold
		t.Error(err)
	}
}

// TestLeaderChangeInvalidatesHold checks that neither the old nor the new leader can create a restore point with a hold
// from before a partition or a leadership transfer.
func TestLeaderChangeInvalidatesHold(t *testing.T) { synctest.Test(t, testLeaderChangeInvalidatesHold) }

func testLeaderChangeInvalidatesHold(t *testing.T) {
	network, leader, others := threeVoters(t)
	all := append(slices.Clone(others), leader)
	hold := func() (n *node, h Hold) {
		eventually(t, "a leader acquires a hold", func() (ok bool) {
			n = waitForLeader(t, all)
			var err error
			h, err = n.group.Hold(MaxHold)
			return err == nil
		})
		return n, h
	}
	from, h := hold()
	network.isolate(raft.ServerAddress(from.opts.ID))
	rest := slices.DeleteFunc(slices.Clone(all), func(n *node) bool { return n == from })
	eventuallyCommits(t, rest, "elsewhere")
	if _, _, err := markRestorePoint(from, h); err == nil {
		t.Error("Mark succeeded on a partitioned leader")
	}
	network.heal()
	eventuallyCommits(t, all, "again")

	from, h = hold()
	to := all[(slices.Index(all, from)+1)%len(all)]
	if err := from.transferTo(to); err != nil {
		t.Skip("leadership was not transferred: ", err)
	}
	if _, _, err := markRestorePoint(from, h); err == nil {
		t.Error("Mark succeeded on the old leader after a transfer")
	}
	if _, _, err := markRestorePoint(to, h); err == nil {
		t.Error("Mark succeeded on the new leader with the old leader's hold")
	}
}
