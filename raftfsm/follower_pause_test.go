package raftfsm

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// fastSync divides neither pauseStep nor maxPause. Otherwise a pause would check for a quorum at the instant at which two syncs end,
// and the order of the goroutines would decide whether it finds one.
const fastSync, slowSync = 199 * time.Microsecond, 300 * time.Microsecond

// TestRoleInCommitDependsOnQuorum checks that a voter is spare only if a quorum has already acknowledged the entry.
func TestRoleInCommitDependsOnQuorum(t *testing.T) {
	three := []raft.Server{voter("self"), voter("a"), voter("b"), nonvoter("x")}
	five := append([]raft.Server{voter("c"), voter("d")}, three...)
	for _, test := range []struct {
		name    string
		servers []raft.Server
		earlier []raft.ServerID // have acknowledged the entry
		id      raft.ServerID
		want    commitRole
	}{
		{"first of three", three, nil, "a", roleNeeded},
		{"second of three", three, []raft.ServerID{"b"}, "a", roleSpare},
		{"after a learner", three, []raft.ServerID{"x"}, "a", roleNeeded},
		{"a learner", three, []raft.ServerID{"a", "b"}, "x", roleNone},
		{"two voters", three[:2], nil, "a", roleNeeded},
		{"the leader is being removed", three[1:], []raft.ServerID{"b"}, "a", roleNeeded},
		{"second of five", five, []raft.ServerID{"b"}, "a", roleNeeded},
		{"third of five", five, []raft.ServerID{"b", "c"}, "a", roleSpare},
	} {
		c := newTestConfirmer(t, test.servers...)
		c.noteSend(&raft.AppendEntriesRequest{Term: 3})
		for _, id := range test.earlier {
			c.ackIndex(id, 10, 0)
		}
		if got := c.roleInCommit(test.id, 3, 10); got != test.want {
			t.Errorf("%s: got role %d, want %d", test.name, got, test.want)
		}
	}
}

// countSyncs commits writes one after the other, and returns how often the follower synced in that time.
func countSyncs(t *testing.T, leader, follower *diskVoter, writes int) int {
	before := follower.aof.Stats().Syncs
	for i := range writes {
		leader.timeWrite(t, fmt.Sprint("write", i))
		synctest.Wait()
	}
	return int(follower.aof.Stats().Syncs - before)
}

func TestSpareVoterStoresBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writes = 100
		_, voters := diskVoters(t, fastSync, fastSync, slowSync)
		leader, spare := voters[0], voters[2]
		began := time.Now()
		if got, limit := countSyncs(t, leader, spare, writes), 2*writes/fullBatchEntries+1; got > limit {
			t.Errorf("the spare voter synced %d times, want at most %d", got, limit)
		}
		if took := time.Since(began); took != writes*fastSync {
			t.Errorf("the writes took %v, want %v", took, writes*fastSync)
		}
		time.Sleep(maxPause + slowSync)
		if got, want := spare.group.LastIndex(), leader.group.LastIndex(); got != want {
			t.Errorf("after one pause the spare voter's log ends at %d, want %d", got, want)
		}

		leader.group.Expedite()
		if got := countSyncs(t, leader, spare, writes); got < writes/2 {
			t.Errorf("after Expedite the spare voter synced %d times, want at least %d", got, writes/2)
		}
		time.Sleep(expediteDuration)
		if got := countSyncs(t, leader, spare, writes); got > writes/4 {
			t.Errorf("after the end of Expedite the spare voter synced %d times, want at most %d", got, writes/4)
		}
	})
}

func TestSpareVoterReplacesAStalledOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := diskVoters(t, fastSync, fastSync, slowSync)
		leader := voters[0]
		countSyncs(t, leader, voters[2], 25)
		defer voters[1].stall.begin()()
		if took, limit := leader.timeWrite(t, "stalled"), pauseStep+slowSync; took > limit {
			t.Errorf("the first write took %v, want at most %v", took, limit)
		}
		for i := range 10 {
			synctest.Wait()
			if took := leader.timeWrite(t, "later"); took != slowSync {
				t.Errorf("write %d took %v, want %v", i, took, slowSync)
			}
		}
	})
}

func TestSpareVoterThatBecomesFasterTakesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := diskVoters(t, fastSync, fastSync, slowSync)
		leader := voters[0]
		countSyncs(t, leader, voters[2], 25)
		voters[1].syncTime.Store(int64(3 * slowSync))
		countSyncs(t, leader, voters[2], 25)
		if took := leader.timeWrite(t, "last"); took != slowSync {
			t.Errorf("a write took %v, want %v", took, slowSync)
		}
	})
}

// TestSpareVoterStoresBatchesOfSparseWrites writes less often than once per pauseStep.
func TestSpareVoterStoresBatchesOfSparseWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writes, gap = 100, 3 * time.Millisecond
		_, voters := diskVoters(t, fastSync, fastSync, slowSync)
		before := voters[2].aof.Stats().Syncs
		for range writes {
			voters[0].timeWrite(t, "sparse")
			time.Sleep(gap - fastSync)
		}
		if got, limit := voters[2].aof.Stats().Syncs-before, uint64(writes*gap/maxPause)+1; got > limit {
			t.Errorf("the spare voter synced %d times, want at most %d", got, limit)
		}
	})
}

// TestStallDelaysOneWriteByAPauseStep stalls the needed voter at different points of the spare voter's pause.
func TestStallDelaysOneWriteByAPauseStep(t *testing.T) {
	for after := time.Duration(0); after <= maxPause; after += 1500 * time.Microsecond {
		synctest.Test(t, func(t *testing.T) {
			_, voters := diskVoters(t, fastSync, fastSync, slowSync)
			countSyncs(t, voters[0], voters[2], 2)
			time.Sleep(after)
			defer voters[1].stall.begin()()
			if took, limit := voters[0].timeWrite(t, "stalled"), pauseStep+slowSync; took > limit {
				t.Errorf("after %v: the write took %v, want at most %v", after, took, limit)
			}
		})
	}
}

func TestWriteEndsThePauseOfAnIdleGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := diskVoters(t, fastSync, fastSync, fastSync)
		for idle := time.Second; idle < 2*time.Second; idle += 130 * time.Millisecond {
			time.Sleep(idle)
			if took := voters[0].timeWrite(t, "after a pause"); took != fastSync {
				t.Errorf("after %v: the write took %v, want %v", idle, took, fastSync)
			}
		}
	})
}

// TestLearnerReplicationIsDelayedDuringCatchUp checks that mayAccumulate batches entries only for learners, only while
// some replica is catching up, and not if the learner lags by more than the retained log.
func TestLearnerReplicationIsDelayedDuringCatchUp(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	if err := n.group.raft().AddNonvoter("b", "b", 0, 0).Error(); err != nil {
		t.Fatal(err)
	}
	n.group.opts.retain(maxKeepBytes, 1<<20)
	want := func(delayed bool, to raft.ServerID, sent int) {
		t.Helper()
		if n.group.mayAccumulate(n.group.followers.get(to), &raft.AppendEntriesRequest{PrevLogEntry: 1, Entries: make([]*raft.Log, sent)}) != delayed {
			t.Errorf("mayAccumulate for %d entries to %s = %v", sent, to, !delayed)
		}
	}
	want(false, "b", 1) // no replica is catching up
	x := &openCheckpoint{}
	n.group.pins.set(x, 1)
	want(true, "b", 1)
	want(true, "b", maxCaughtUpLag-1)
	want(true, "b", maxCaughtUpLag) // the learner lags
	n.group.opts.retain(maxKeepBytes, 0)
	want(false, "b", maxCaughtUpLag) // it lags by more than the retained log
	want(true, "b", maxCaughtUpLag-1)
	want(false, "b", 0) // a heartbeat
	want(false, "a", 1) // a voter
	want(false, "c", 1)
	n.group.followers.get("b").pinLog(1)
	n.group.pins.remove(x)
	want(true, "b", 1)
	n.group.followers.get("b").pinLog(0)
	want(false, "b", 1)
}
