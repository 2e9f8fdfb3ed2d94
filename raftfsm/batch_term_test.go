package raftfsm

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/calltag"
)

// proposeInTerm proposes a command that is bound to the node's current term. edit may change the batch first.
func (n *node) proposeInTerm(command string, edit func(*engine.Batch)) *outcome {
	o := &outcome{done: make(chan error, 4), replies: &replyRecorder{}}
	b := &engine.Batch{Replies: o.replies}
	b.AddWrite(setCommand, 0, [][]byte{[]byte(command)})
	if edit != nil {
		edit(b)
	}
	o.p = &Proposal{Batch: b, Term: n.group.Term(), Done: func(_ *Proposal, err error) {
		o.doneCalls.Add(1)
		o.done <- err
	}}
	n.group.Propose(o.p)
	return o
}

// isolateWithBoundProposal partitions a leader whose bound proposal is uncommitted, and waits for the next leader. If deliver
// is set, the followers have the entry.
func isolateWithBoundProposal(t *testing.T, deliver bool) (net *network, former, next *node, o *outcome) {
	net, former, others := threeVoters(t)
	net.holdEntriesOf(raft.ServerAddress(former.opts.ID), deliver)
	o = former.proposeInTerm("doubtful", nil)
	eventually(t, "the entry is stored", func() bool {
		return former.logContains("doubtful") && (!deliver || others[0].logContains("doubtful") && others[1].logContains("doubtful"))
	})
	net.isolate(raft.ServerAddress(former.opts.ID))
	next = waitForLeader(t, others)
	eventually(t, "the former leader steps down", func() bool { return former.group.State() != raft.Leader })
	return net, former, next, o
}

func TestLogSettlesBoundProposals(t *testing.T) {
	for _, deliver := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			net, former, next, o := isolateWithBoundProposal(t, deliver)
			if err := next.propose("later").wait(t); err != nil || o.doneCalls.Load() > 0 {
				t.Fatalf("the next leader returned %v, and the former one has completed its proposal %d times", err, o.doneCalls.Load())
			}
			net.heal()
			err := o.wait(t)
			if deliver && (err != nil || len(o.replies.ints) != 1) || !deliver && !errors.Is(err, ErrNotLeader) {
				t.Errorf("delivered: %t; got the error %v and the replies %v", deliver, err, o.replies.ints)
			}
			if applied := slices.Contains(former.engine.commands(), "doubtful"); applied != deliver {
				t.Errorf("delivered: %t; applied: %t", deliver, applied)
			}
		})
	}
}

func TestOrphanOfAnIsolatedReplicaTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, former, _, o := isolateWithBoundProposal(t, false)
		defer net.heal()
		time.Sleep(orphanTimeout)
		if err := o.wait(t); !errors.Is(err, ErrIndeterminate) || former.group.inFlight.len() != 0 {
			t.Errorf("got %v with %d proposals in flight, want ErrIndeterminate and none", err, former.group.inFlight.len())
		}
	})
}

// A batch passes the checks of Propose, and reaches Raft only after its replica has lost and regained the leadership.
func TestBoundProposalIsEmptiedInALaterTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, leader, others := threeVoters(t)
		term := leader.group.Term()
		leader.group.gate.acquireHold(1)
		o := leader.proposeInTerm("stale", nil)
		net.isolate(raft.ServerAddress(leader.opts.ID))
		next := waitForLeader(t, others)
		net.heal()
		eventually(t, "the former leader leads again", func() bool {
			_ = next.group.raft().LeadershipTransferToServer(leader.opts.ID, raft.ServerAddress(leader.opts.ID)).Error() // it is retried
			return leader.group.LeaderTerm() > term
		})
		leader.group.gate.releaseHold(1)
		if err := o.wait(t); !errors.Is(err, ErrNotLeader) {
			t.Errorf("got %v, want ErrNotLeader", err)
		}
		if err := leader.proposeInTerm("fresh", nil).wait(t); err != nil {
			t.Fatal(err)
		}
		for _, n := range append(others, leader) {
			eventually(t, "the fresh command is applied", func() bool { return slices.Contains(n.engine.commands(), "fresh") })
			if slices.Contains(n.engine.commands(), "stale") {
				t.Errorf("%s has applied %q", n.opts.ID, n.engine.commands())
			}
		}
	})
}

func TestStaleCallsAreWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, _ := threeVoters(t)
		term := leader.group.Term()
		if err := leader.proposeInTerm("end", func(b *engine.Batch) { b.Extension().EndedLedger = 1 }).wait(t); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			command      string
			ledger, term uint64
			logged       bool
		}{
			{"valid", 2, term, true},
			{"after the end", 1, term, false},
			{"from an earlier term", 2, term - 1, false},
		} {
			tag := calltag.Tag{ID: calltag.ID{Ledger: c.ledger}, Term: c.term}
			err := leader.proposeInTerm(c.command, func(b *engine.Batch) { b.Tag(tag) }).wait(t)
			logged, accepted := slices.Contains(leader.engine.commands(), c.command), leader.group.AcceptsLedger(c.ledger, c.term)
			if err != nil || logged != c.logged || accepted != c.logged {
				t.Errorf("%s: error %v, logged: %t, accepted: %t; want %t", c.command, err, logged, accepted, c.logged)
			}
		}
	})
}
