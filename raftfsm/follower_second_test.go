package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// voterAndLearner starts a group of two replicas. The learner's syncs take the given time, and the voter's none.
func voterAndLearner(t *testing.T, sync time.Duration, isReplicated bool) (net *network, voter, learner *diskVoter) {
	byNode := map[*node]*diskVoter{}
	var slowLearner atomic.Pointer[diskVoter]
	net, leader, others := threeVoters(t, withDisk(t, byNode), withLinks(t, false), func(n *node) {
		n.opts.IsReplicated = func() bool { return isReplicated }
		n.opts.Transport = promptHeartbeats{byNode[n].transport, &slowLearner}
	})
	if err := errors.Join(leader.group.RemoveServer(others[1].opts.ID, 0), leader.group.DemoteVoter(others[0].opts.ID, 0)); err != nil {
		t.Fatal(err)
	}
	others[1].close()
	time.Sleep(time.Second)
	byNode[others[0]].syncTime.Store(int64(sync))
	slowLearner.Store(byNode[others[0]])
	return net, byNode[leader], byNode[others[0]]
}

// promptHeartbeats answers heartbeats while the receiver waits for its disk, as Raft's network transport does.
type promptHeartbeats struct {
	*progressTransport
	slowLearner *atomic.Pointer[diskVoter]
}

func (w promptHeartbeats) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	learner := w.slowLearner.Load()
	if learner != nil && learner.syncTime.Load() > int64(time.Second) && isHeartbeat(q) {
		a.Term, a.Success = q.Term, true
		return nil
	}
	return w.progressTransport.AppendEntries(id, to, q, a)
}

// restartVoter reopens the voter, whose transport has lost its route to the learner when it was closed.
func restartVoter(voter, learner *diskVoter, log io.Writer) {
	voter.close()
	voter.opts.Logger = slog.New(slog.NewTextHandler(log, nil))
	voter.transport.Connect(learner.transport.LocalAddr(), learner.transport.InmemTransport)
	voter.open().ready()
}

// wantTwoCopies checks that writes are on the learner's disk at their reply, and wait for nothing else.
func wantTwoCopies(t *testing.T, voter, learner *diskVoter, prefix string) {
	t.Helper()
	for i := range 10 {
		command := fmt.Sprint(prefix, i)
		took, want := voter.timeWrite(t, command), time.Duration(learner.syncTime.Load())
		if synced := learner.hasSynced(t, command); !synced || took != want {
			t.Fatalf("%s: on the second disk: %t, after %v; want true, after %v", command, synced, took, want)
		}
	}
}

func TestOnlyVoterWaitsForASecondCopy(t *testing.T) {
	for name, fail := range map[string]func(*network, *diskVoter) (repair func()){
		"partition": func(net *network, learner *diskVoter) func() {
			net.isolate(learner.transport.LocalAddr())
			return net.heal
		},
		"stalled disk": func(_ *network, learner *diskVoter) func() {
			usual := learner.syncTime.Swap(int64(time.Minute))
			return func() { learner.syncTime.Store(usual) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net, voter, learner := voterAndLearner(t, time.Millisecond, true)
				wantTwoCopies(t, voter, learner, "before")

				repair := fail(net, learner)
				var waited time.Duration
				for i := range 50 {
					waited += voter.timeWrite(t, fmt.Sprint("alone", i))
					time.Sleep(100 * time.Millisecond)
				}
				want := map[string]time.Duration{"partition": maxLearnerSilence, "stalled disk": maxSecondCopyWait}[name]
				if waited != want {
					t.Errorf("writes waited %v for the failed learner, want %v", waited, want)
				}
				if !voter.group.Stats().OneDisk {
					t.Error("the voter does not report that writes are on one disk")
				}

				repair()
				time.Sleep(2 * time.Minute)
				if voter.group.Stats().OneDisk {
					t.Error("the voter still reports that writes are on one disk")
				}
				wantTwoCopies(t, voter, learner, "after")
			})
		})
	}
}

func TestSlowLearnerIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voter, learner := voterAndLearner(t, 3*time.Second, true)
		wantTwoCopies(t, voter, learner, "slow")
	})
}

// A voter has no acknowledgement of its new term yet when it restarts.
func TestFirstWriteOfATermWaitsForASecondCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voter, learner := voterAndLearner(t, 50*time.Millisecond, true)
		restartVoter(voter, learner, io.Discard)
		voter.timeWrite(t, "restarted")
		if !learner.hasSynced(t, "restarted") {
			t.Error("the first write after a restart is on one disk")
		}
	})
}

func TestIdleVoterReportsAMissingLearnerAfterAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, voter, learner := voterAndLearner(t, time.Millisecond, true)
		net.isolate(learner.transport.LocalAddr())
		restartVoter(voter, learner, io.Discard)
		if !voter.group.Stats().OneDisk {
			t.Error("the voter does not report that writes are on one disk")
		}
	})
}

func TestWritesOnOneDiskAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, voter, learner := voterAndLearner(t, time.Millisecond, true)
		var logged bytes.Buffer
		restartVoter(voter, learner, &logged)
		net.isolate(learner.transport.LocalAddr())
		voter.timeWrite(t, "alone")
		voter.timeWrite(t, "still alone")
		net.heal()
		time.Sleep(20 * time.Second)
		wantTwoCopies(t, voter, learner, "after")
		voter.close()
		for _, message := range []string{"writes are on one disk", "writes wait for a second disk again"} {
			if got := strings.Count(logged.String(), message); got != 1 {
				t.Errorf("%q was logged %d times, want once", message, got)
			}
		}
	})
}

func TestSecondCopyIsNotPausedDuringAJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voter, learner := voterAndLearner(t, time.Millisecond, true)
		x := &openCheckpoint{}
		voter.group.pins.set(x, 1)
		defer voter.group.pins.remove(x)
		wantTwoCopies(t, voter, learner, "joining")
	})
}

func TestUnreplicatedGroupWaitsForNoLearner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voter, _ := voterAndLearner(t, time.Millisecond, false)
		if took := voter.timeWrite(t, "a"); took != 0 {
			t.Errorf("the write took %v, want no time", took)
		}
	})
}
