package raftfsm

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/raftfsm/reads"
)

// slowApply is how long the engines of these tests take for a slow entry.
const slowApply = 200 * time.Millisecond

// slowAsLeader makes a replica slow to apply its own proposals.
func slowAsLeader(n *node) {
	n.engine.onApply = func(_ uint64, own *engine.Batch) error {
		if own != nil {
			time.Sleep(slowApply)
		}
		return nil
	}
}

// forward proposes a command as a call of the follower's client, and lets all replicas do what takes no time.
func (n *node) forward(leader *node, command string) *outcome {
	n.group.RequestReleases()
	synctest.Wait()
	o := leader.proposeInTerm(command, func(b *engine.Batch) { b.Tag(calltag.Tag{MessageID: 1}) })
	synctest.Wait()
	return o
}

func (n *node) hasApplied(command string) bool { return slices.Contains(n.engine.commands(), command) }

// timeWait returns how long a function like proveNow takes to call back.
func timeWait(t *testing.T, await func(done func(error))) time.Duration {
	t.Helper()
	start, result := time.Now(), make(chan error, 1)
	await(func(err error) { result <- err })
	if err := <-result; err != nil {
		t.Fatal(err)
	}
	return time.Since(start)
}

func (n *node) proveNow(done func(error)) { n.group.Prove(n.group.Uptime(), done) }

func (n *node) awaitReleasedNow(done func(error)) { n.group.AwaitReleased(n.group.Uptime(), done) }

func TestOnlySafeEntriesAreReleased(t *testing.T) {
	for _, c := range []struct {
		name    string
		leases  bool
		prepare func(leader, follower *node)
		want    bool
	}{
		{"by default", false, func(_, _ *node) {}, true},
		{"during a change of the configuration", false, func(leader, _ *node) { leader.group.readServer.changes.Add(1) }, false},
		{"to a suspect follower", false, func(_, follower *node) { follower.group.lossGuard.suspect.Store(true) }, false},
		{"with leases", true, func(_, _ *node) {}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			net, leader, followers := readingVoters(t, c.leases)
			followers[0].group.RequestReleases()
			synctest.Wait()
			c.prepare(leader, followers[0])
			net.holdEntriesOf(raft.ServerAddress(leader.opts.ID), true)
			defer net.heal()
			followers[0].forward(leader, "x")
			if got := followers[0].hasApplied("x"); got != c.want || !followers[0].logContains("x") || leader.hasApplied("x") {
				t.Errorf("%s: the follower has applied the entry before its leader: %t, want %t", c.name, got, c.want)
			}
		})
	}
}

func TestReleaseWaitsForBothSyncs(t *testing.T) {
	const syncTime = 10 * time.Millisecond
	for _, slowLeader := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			disks := map[*node]*diskVoter{}
			_, leader, followers := readingVoters(t, false, withDisk(t, disks), slowAsLeader)
			leader.mustCommit("first")
			slow := followers[0]
			if slowLeader {
				slow = leader
			}
			disks[slow].syncTime.Store(int64(syncTime))
			write := followers[0].forward(leader, "x")
			if slowLeader && !disks[followers[0]].hasSynced(t, "x") {
				t.Error("the entry has not been sent during the leader's sync")
			}
			if followers[0].hasApplied("x") {
				t.Errorf("the follower has applied the entry while %s was syncing it", slow.opts.ID)
			}
			time.Sleep(syncTime)
			synctest.Wait()
			if !followers[0].hasApplied("x") {
				t.Error("the follower has not applied the entry after both syncs")
			}
			if err := write.wait(t); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestReleaseEndsWithItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, leader, followers := readingVoters(t, false)
		net.holdEntriesOf(raft.ServerAddress(leader.opts.ID), true)
		defer net.heal()
		leader.propose("x")
		synctest.Wait()
		g := followers[0].group
		term := g.Term()
		g.running.Load().summary.NoteRelease(reads.Position{Index: g.LastIndex(), Term: term})
		inTerm := g.readClient.commitMessage()
		g.sentry.fence.term.Store(term + 1)
		afterTerm := g.readClient.commitMessage()
		g.sentry.fence.term.Store(term)
		if inTerm == nil || afterTerm != nil {
			t.Errorf("the commit message is %v in the term and %v after it, want one only in the term", inTerm, afterTerm)
		}
	})
}

func TestLeaderReadsWaitForReleasedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false, slowAsLeader)
		for _, await := range []func(func(error)){leader.proveNow, leader.awaitReleasedNow} {
			followers[0].forward(leader, "x")
			if leader.group.AheadOfFollowers(leader.group.Uptime()) {
				t.Error("AheadOfFollowers is true while the leader applies the entry")
			}
			if took := timeWait(t, await); took != slowApply {
				t.Errorf("the wait took %v, want the %v until the leader has applied the entry", took, slowApply)
			}
		}
	})
}

func TestLeaderReadsPassEntriesThatNoFollowerHasApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false, func(n *node) {
			n.engine.onApply = func(uint64, *engine.Batch) error {
				time.Sleep(slowApply)
				return nil
			}
		})
		followers[1].group.RequestReleases()
		write := followers[0].forward(leader, "x")
		time.Sleep(time.Millisecond)
		if took := timeWait(t, leader.proveNow); took > 0 || leader.hasApplied("x") {
			t.Errorf("a confirmation took %v beside a slow entry, want no time", took)
		}
		if timeWait(t, leader.awaitReleasedNow); !leader.hasApplied("x") {
			t.Error("AwaitReleased has passed an entry that a follower has begun")
		}
		if err := write.wait(t); err != nil {
			t.Error(err)
		}
	})
}

func TestReadIndexIncludesReleasedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, leader, followers := readingVoters(t, false)
		net.holdEntriesOf(raft.ServerAddress(leader.opts.ID), true)
		defer net.heal()
		followers[0].forward(leader, "x")
		if v := followers[1].followerRead(); !followers[0].hasApplied("x") || v != reads.Refused {
			t.Errorf("verdict %d on a follower that lacks a write which the other has applied, want a refusal", v)
		}
	})
}

func TestFollowerAnswersWritesOnlyWithTheLeadersConsent(t *testing.T) {
	for _, leases := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			_, leader, followers := readingVoters(t, leases)
			if leases {
				followers[0].acquireLease()
			}
			write := reads.Keys{All: true, Write: true}
			if v := followers[0].readKeys(write); v != reads.Indexed {
				t.Errorf("verdict %d, want a read index", v)
			}
			leader.linkPort().needsWrites.Store(true)
			time.Sleep(time.Millisecond)
			if v, read := followers[0].readKeys(write), followers[0].followerRead(); v != reads.Refused || read == reads.Refused {
				t.Errorf("verdicts %d for a write and %d for a read, want a refusal of only the write", v, read)
			}
		})
	}
}

func TestPartialProofNeedsAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, leader, followers := readingVoters(t, false, slowAsLeader)
		followers[0].forward(leader, "x")
		prove := func() (partial, ok bool) {
			time.Sleep(time.Millisecond) // so that earlier messages confirm nothing
			done := make(chan struct{})
			leader.group.ProveReadsEarly(func(p reads.Proof, proven bool) {
				partial, ok = p.Partial, proven
				close(done)
			})
			<-done
			return partial, ok
		}
		if partial, ok := prove(); !partial || !ok {
			t.Errorf("a stalled leader has a proof: %t, which is partial: %t; want both", ok, partial)
		}
		net.isolate(raft.ServerAddress(leader.opts.ID))
		defer net.heal()
		for _, f := range followers {
			f.cutReadLink()
		}
		if _, ok := prove(); ok {
			t.Error("a stalled leader has a proof although it is isolated")
		}
	})
}
