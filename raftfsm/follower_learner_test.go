package raftfsm

import (
	"testing"

	"github.com/hashicorp/raft"
)

// TestLearnerReplicationIsDelayedDuringCatchUp checks that shouldDelay batches entries only for learners, only while
// some replica is catching up, and not if the learner lags by more than the retained log.
func TestLearnerReplicationIsDelayedDuringCatchUp(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	if err := n.group.raft().AddNonvoter("b", "b", 0, 0).Error(); err != nil {
		t.Fatal(err)
	}
	transport := &instanceTransport{group: n.group}
	n.group.opts.PinBytes = 1 << 20
	want := func(delayed bool, to raft.ServerID, sent int) {
		t.Helper()
		if transport.shouldDelay(to, &raft.AppendEntriesRequest{PrevLogEntry: 1, Entries: make([]*raft.Log, sent)}) != delayed {
			t.Errorf("shouldDelay for %d entries to %s = %v", sent, to, !delayed)
		}
	}
	want(false, "b", 1) // no replica is catching up
	x := &openCheckpoint{}
	if err := n.group.pins.pinCheckpoint(x, func() (uint64, error) { return 1, nil }); err != nil {
		t.Fatal(err)
	}
	want(true, "b", 1)
	want(true, "b", maxCaughtUpLag-1)
	want(true, "b", maxCaughtUpLag) // the learner lags
	n.group.opts.PinBytes = 0
	want(false, "b", maxCaughtUpLag) // it lags by more than the retained log
	want(true, "b", maxCaughtUpLag-1)
	want(false, "b", 0) // a heartbeat
	want(false, "a", 1) // a voter
	want(false, "c", 1)
	n.group.followers.get("b").pinLog(1)
	n.group.pins.unpinCheckpoint(x)
	want(true, "b", 1)
	n.group.followers.get("b").pinLog(0)
	want(false, "b", 1)
}
