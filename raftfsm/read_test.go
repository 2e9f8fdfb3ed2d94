package raftfsm

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm/reads"
)

func (n *node) cutReadLink() { n.linkPort().isCut.Store(true) }

// readingVoters opens three voters with links. Partitions of the returned network do not affect the messages of package reads.
func readingVoters(t *testing.T, leases bool, change ...func(*node)) (_ *network, leader *node, followers []*node) {
	raftNet, leader, followers := threeVoters(t, append(change, withLinks(t, leases))...)
	time.Sleep(time.Second)
	return raftNet, leader, followers
}

// admitRead returns the verdict for a read on a follower that has just arrived.
func (n *node) admitRead() reads.Verdict {
	return n.group.AdmitRead(new(reads.JustArrived), new(reads.Evidence), &reads.Keys{All: true})
}

// followerRead returns the final verdict for a read on a follower.
func (n *node) followerRead() reads.Verdict { return n.readKeys(reads.Keys{All: true}) }

func (n *node) readKeys(keys reads.Keys) reads.Verdict {
	if v := n.group.AdmitRead(new(reads.JustArrived), new(reads.Evidence), &keys); v != reads.Wait {
		return v
	}
	var e reads.Evidence
	arrived, done := n.group.Uptime(), make(chan bool, 1)
	n.group.ProveReads(func(p reads.Proof, ok bool) {
		e.Add(p)
		done <- ok
	})
	if !<-done {
		return reads.Refused
	}
	return n.group.AdmitRead(&arrived, &e, &keys)
}

func (n *node) acquireLease() {
	n.t.Helper()
	eventually(n.t, "a lease", func() bool { return n.followerRead() == reads.Leased })
}

func (n *node) mustCommit(command string) {
	n.t.Helper()
	if err := n.propose(command).wait(n.t); err != nil {
		n.t.Fatal(err)
	}
}

func TestFollowersReadEveryWriteWithoutATimer(t *testing.T) {
	for _, leases := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			_, leader, followers := readingVoters(t, leases)
			start := time.Now()
			for writes := range 20 { // at first, the read index is that of a barrier
				for _, f := range followers {
					if v, got := f.followerRead(), len(f.engine.commands()); v == reads.Refused || got != writes {
						t.Fatalf("verdict %d with %d writes applied, want an answer with %d", v, got, writes)
					}
				}
				leader.mustCommit("x")
			}
			if took := time.Since(start); took != 0 {
				t.Errorf("reads and writes waited for %v of simulated time", took)
			}
		})
	}
}

func TestFollowersWithoutReadersLearnOfCommitsSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, true)
		leader.mustCommit("x")
		time.Sleep(commitNoticeDelay + 1)
		for _, f := range followers {
			if got, writes := f.engine.commands(), f.linkPort().sent.Load(); len(got) != 1 || writes != 0 {
				t.Errorf("%s has applied %q and sent %d messages, want the write and no message", f.opts.ID, got, writes)
			}
		}
	})
}

func TestSteadyWritesNeedNoCommitNotices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false)
		f := followers[0]
		f.linkPort().received.Store(0)
		const writes = 20
		for range writes {
			leader.mustCommit("x")
			time.Sleep(commitNoticeDelay - time.Millisecond)
		}
		if applied, notices := len(f.engine.commands()), f.linkPort().received.Load(); applied < writes-1 || notices != 0 {
			t.Errorf("the follower has applied %d of %d writes after %d notices, want all but the last without any", applied, writes, notices)
		}
	})
}

func TestFollowersApplyAfterTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false, func(n *node) {
			n.engine.onApply = func(_ uint64, own *engine.Batch) error {
				if own != nil {
					time.Sleep(2 * time.Second)
				}
				return nil
			}
		})
		write := leader.propose("x")
		time.Sleep(time.Second)
		if v, got := followers[0].followerRead(), followers[0].engine.commands(); v != reads.Refused || len(got) > 0 {
			t.Errorf("verdict %d with %q applied, want a refusal while the leader would return the old value", v, got)
		}
		if err := write.wait(t); err != nil {
			t.Fatal(err)
		}
	})
}

func TestFollowerWithoutEntriesAnswersNoRead(t *testing.T) {
	for _, leases := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			net, leader, followers := readingVoters(t, leases)
			f := followers[0]
			f.followerRead()
			net.isolate(raft.ServerAddress(f.opts.ID)) // it can still ask for renewals
			start := time.Now()
			for range 20 {
				leader.mustCommit("x")
			}
			if took := time.Since(start); leases != (took > 0) || took > defaultHeartbeat/2 {
				t.Errorf("writes paused for %v with leases = %t", took, leases)
			}
			for range 100 {
				if v := f.followerRead(); v != reads.Refused {
					t.Fatalf("verdict %d with %q applied, want a refusal", v, f.engine.commands())
				}
				time.Sleep(10 * time.Millisecond)
			}
			net.heal()
			eventually(t, "a read on the follower", func() bool { return f.followerRead() != reads.Refused })
		})
	}
}

func TestHolderWaitsForStoredEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, true)
		f := followers[0]
		f.acquireLease()
		f.cutReadLink()
		if leader.mustCommit("x"); f.admitRead() == reads.Leased && len(f.engine.commands()) == 0 {
			t.Error("the holder answers without an acknowledged write")
		}
	})
}

func TestLeasesEndBeforeTransfersAndChanges(t *testing.T) {
	for name, change := range map[string]func(g *Group, id raft.ServerID) error{
		"transfer": func(g *Group, id raft.ServerID) error { return g.TransferLeadership(id, raft.ServerAddress(id)) },
		"demotion": func(g *Group, id raft.ServerID) error { return g.DemoteVoter(id, 0) },
	} {
		for _, reachable := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				net, leader, followers := readingVoters(t, true)
				holder := followers[0]
				if holder.acquireLease(); !reachable {
					if holder.cutReadLink(); name == "transfer" {
						net.isolate(raft.ServerAddress(holder.opts.ID))
					}
				}
				start := time.Now()
				if err := change(leader.group, followers[1].opts.ID); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(start); !reachable && holder.admitRead() == reads.Leased || reachable && took > 10*transferPollInterval {
					t.Errorf("%s, reachable = %t: verdict %d after %v", name, reachable, holder.admitRead(), took)
				}
			})
		}
	}
}

// TestLeaderKeepsItsPromiseToHolders covers an election in which the former leader votes, and the holder does not.
func TestLeaderKeepsItsPromiseToHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, leader, followers := readingVoters(t, true)
		holder, candidate := followers[0], followers[1]
		holder.acquireLease()
		holder.cutReadLink()
		net.isolate(raft.ServerAddress(holder.opts.ID))
		candidate.group.sentry.promises.discard() // as if it had missed the recent heartbeats
		if err := candidate.group.sentry.startElection(candidate.opts.ID); err != nil {
			t.Fatal(err)
		}
		if candidate.ready(); holder.admitRead() == reads.Leased {
			t.Errorf("%s leads while a lease of %s is valid", candidate.opts.ID, leader.opts.ID)
		}
	})
}

func TestClosingHolderReturnsItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, true)
		followers[0].acquireLease()
		followers[0].close()
		start := time.Now()
		if leader.mustCommit("x"); time.Since(start) != 0 {
			t.Errorf("the write waited for %v", time.Since(start))
		}
	})
}

func TestIdleHolderStopsRenewing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, followers := readingVoters(t, true)
		f := followers[0]
		f.acquireLease()
		for range 200 {
			if time.Sleep(7 * time.Millisecond); f.admitRead() != reads.Leased {
				t.Fatal("the lease has lapsed")
			}
		}
		time.Sleep(readerIdleTimeout + time.Second)
		before := f.linkPort().sent.Load()
		if time.Sleep(time.Second); f.linkPort().sent.Load() != before || f.admitRead() != reads.Wait {
			t.Errorf("%d messages and verdict %d, want none and a wait", f.linkPort().sent.Load()-before, f.admitRead())
		}
	})
}

func TestLeaderCanClaimAllReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, true)
		followers[0].acquireLease()
		leader.linkPort().needsAll.Store(true)
		time.Sleep(leader.group.followerLeaseLength())
		if slices.ContainsFunc(followers, func(f *node) bool { return f.followerRead() != reads.Refused }) {
			t.Error("a follower still answers reads")
		}
	})
}

func TestSilentReadLinksDelayNoConfirmationForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false)
		for _, f := range followers {
			f.cutReadLink()
		}
		if v := followers[0].followerRead(); v != reads.Refused {
			t.Errorf("verdict %d without a reply, want a refusal", v)
		}
		var waited time.Duration
		for range 50 {
			time.Sleep(time.Millisecond)
			start, done := time.Now(), make(chan bool, 1)
			if leader.group.ProveReads(func(_ reads.Proof, ok bool) { done <- ok }); !<-done {
				t.Fatal("the confirmation failed")
			}
			waited += time.Since(start)
		}
		if waited > defaultHeartbeat {
			t.Errorf("50 confirmations took %v", waited)
		}
	})
}

func TestFollowerReadsAfterARestartOfRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false)
		leader.mustCommit("x")
		leader.group.raft().Barrier(0)
		leader.group.raft().Barrier(0)
		time.Sleep(time.Second)
		g := followers[0].group
		if err := g.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		if g.replaceInstance(g.running.Load(), "restarting"); followers[0].followerRead() != reads.Indexed {
			t.Error("the follower does not reach a read index that its checkpoint covers")
		}
	})
}
