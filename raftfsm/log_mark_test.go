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

// TestGateHeldForAMark: what comes waits, and the mark goes before it.
func TestGateHeldForAMark(t *testing.T) {
	var gone []uint64
	g := newGate(func(s sealedBatch) { gone = append(gone, s.number) })
	g.enqueue(sealedBatch{number: 1}, nil)
	if !g.acquireHold(5) || g.acquireHold(6) || !g.isHeldBy(5) {
		t.Fatal("one holds, and no other")
	}
	g.enqueue(sealedBatch{number: 2}, nil)
	g.noteCommitted(1)
	g.reset()
	g.resetIfStuck()
	g.resetIfStuck()
	g.enqueue(sealedBatch{number: 3}, nil)
	g.enqueue(sealedBatch{number: 4, jumpQueue: true}, nil)
	if !slices.Equal(gone, []uint64{1}) {
		t.Fatalf("gone while it is held: %v", gone)
	}
	if g.releaseHold(6) || !g.releaseHold(5) || g.releaseHold(5) {
		t.Error("who holds lets go, once")
	}
	if !slices.Equal(gone, []uint64{1, 4, 2, 3}) {
		t.Errorf("gone: %v", gone)
	}
}

// aMark marks a group.
func aMark(n *node, h Hold) (index, term uint64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return n.group.Mark(ctx, h, 0, func() {})
}

// TestMark: writes wait while they are held, and come after the mark.
func TestMark(t *testing.T) {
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
	index, term, err := aMark(n, h)
	if errors.Is(err, ErrHoldLost) {
		t.Skip("the machine was slower than the longest hold")
	}
	if err != nil || index != last+1 || term != h.Term {
		t.Errorf("marked at %d of term %d, %v; %d was the last entry before", index, term, err, last)
	}
	if err := held.wait(t); err != nil || n.engine.AppliedIndex() != index+1 {
		t.Errorf("%v: what was held is applied at %d", err, n.engine.AppliedIndex())
	}
	if _, _, err := aMark(n, h); !errors.Is(err, ErrHoldLost) {
		t.Errorf("marked again: %v", err)
	}
	if again, _, err := aMark(n, Hold{}); err != nil || again != index+2 {
		t.Errorf("without a hold: %d, %v", again, err)
	}
}

// TestHoldEnds: by itself and when it is released. Then there is no mark.
func TestHoldEnds(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	for _, d := range []time.Duration{0, -1, MaxHold + 1} {
		if _, err := n.group.Hold(d); err == nil {
			t.Errorf("held for %v", d)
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
		if _, _, err := aMark(n, h); !errors.Is(err, ErrHoldLost) {
			t.Errorf("released %v: %v", release, err)
		}
	}
	if _, err := n.group.Hold(MaxHold); err != nil { // and closing does not wait for more than its end
		t.Error(err)
	}
}

// TestNoMarkAfterAnotherLeader: a leader who was deposed while it held writes makes no mark, nor does the next one for it.
func TestNoMarkAfterAnotherLeader(t *testing.T) { synctest.Test(t, testNoMarkAfterAnotherLeader) }

func testNoMarkAfterAnotherLeader(t *testing.T) {
	network, leader, others := threeVoters(t)
	all := append(slices.Clone(others), leader)
	hold := func() (n *node, h Hold) {
		eventually(t, "a leader holds", func() (ok bool) {
			n = leads(t, all)
			var err error
			h, err = n.group.Hold(MaxHold)
			return err == nil
		})
		return n, h
	}
	from, h := hold()
	network.isolate(raft.ServerAddress(from.opts.ID))
	rest := slices.DeleteFunc(slices.Clone(all), func(n *node) bool { return n == from })
	takes(t, rest, "elsewhere")
	if _, _, err := aMark(from, h); err == nil {
		t.Error("marked by a leader who was cut off")
	}
	network.heal()
	takes(t, all, "again")

	from, h = hold()
	to := all[(slices.Index(all, from)+1)%len(all)]
	if err := from.handTo(to); err != nil {
		t.Skip("the leadership was not handed on: ", err)
	}
	if _, _, err := aMark(from, h); err == nil {
		t.Error("marked by a leader who has handed on")
	}
	if _, _, err := aMark(to, h); err == nil {
		t.Error("marked by another leader")
	}
}
