package raftfsm

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// returningReplica is a former only voter that has left its group and deleted its data.
type returningReplica struct {
	*node
	network *network
	leader  *node
}

// newReturningReplica commits the given number of commands while one replica is the only voter, and calls beforeMove with
// its learner. It then moves the shard to the learner, and reopens the first replica with no data.
func newReturningReplica(t *testing.T, commands int, beforeMove func(learner *node), change ...func(*node)) returningReplica {
	network, first, others := threeVoters(t, change...)
	second := others[0]
	secondID, secondAddress := second.opts.ID, raft.ServerAddress(second.opts.ID)
	if err := errors.Join(first.group.RemoveServer(others[1].opts.ID, 0), first.group.DemoteVoter(secondID, 0)); err != nil {
		t.Fatal(err)
	}
	others[1].close()
	for i := range commands {
		commit(t, []*node{first}, fmt.Sprint(i))
	}
	beforeMove(second)
	if err := first.group.AddVoter(secondID, secondAddress, 0); err != nil {
		t.Fatal(err)
	}
	eventually(t, "leadership is transferred", func() bool {
		return second.group.CanRead() || first.group.TransferLeadership(secondID, secondAddress) == nil && second.group.CanRead()
	})
	if err := second.group.RemoveServer(first.opts.ID, 0); err != nil {
		t.Fatal(err)
	}
	first.close()
	first.disk, first.log, first.stable = &fakeDisk{}, newMemoryLog(), NewMemoryStable()
	r := returningReplica{first, network, second}
	r.reopen()
	return r
}

// reopen starts the closed replica on a new connection to the leader.
func (r returningReplica) reopen() {
	address := raft.ServerAddress(r.opts.ID)
	r.resetProcess()
	_, inner := raft.NewInmemTransportWithTimeout(address, time.Second)
	r.opts.Bootstrap, r.opts.Transport = nil, &faultyTransport{inner, r.network}
	r.open()
	other := r.leader.opts.Transport.(*faultyTransport)
	inner.Connect(other.LocalAddr(), other.InmemTransport)
	other.Connect(address, inner)
}

// join adds the replica to the group as a learner.
func (r returningReplica) join() {
	if err := r.leader.group.AddNonvoter(r.opts.ID, raft.ServerAddress(r.opts.ID), 0); err != nil {
		r.t.Fatal(err)
	}
}

// TestReturningReplicaIsNotSentItselfAsTheOnlyVoter moves a shard to another replica and back, without a checkpoint in between.
func TestReturningReplicaIsNotSentItselfAsTheOnlyVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReturningReplica(t, 10, func(learner *node) {
			eventually(t, "a checkpoint", func() bool { return learner.group.Checkpoint() == nil && firstLogIndex(learner) > 8 })
		}, shortLog, stableLeader)
		r.join()
		eventually(t, "the replica catches up", func() bool { return len(r.engine.commands()) == 10 })
		_, _, encoded, _, _ := r.engine.Durable()
		if c, err := decodeConfiguration(encoded); err != nil || isSoleVoter(c, r.opts.ID) {
			t.Fatalf("the replica's checkpoint has the configuration %v (%v), want one with another voter", c.Servers, err)
		}
	})
}

// TestReturningReplicaDoesNotElectItselfDuringReplay cuts off a returning replica while its log ends in the period in
// which it was the only voter. It must not lead, even after a restart, and must be able to lead once it has caught up.
func TestReturningReplicaDoesNotElectItselfDuringReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const commands = 40
		r := newReturningReplica(t, commands, func(*node) {}, stableLeader, func(n *node) {
			n.opts.MaxInFlight = 2 // a message has at most ten entries
			n.opts.Repair = &RepairOptions{OnChange: func(bool) {}}
		})
		setPacketLoss := func(f func() (lost, answerLost bool)) {
			r.network.mu.Lock()
			defer r.network.mu.Unlock()
			r.network.packetLoss = f
		}
		setPacketLoss(func() (bool, bool) {
			last, _ := r.log.LastIndex()
			return last >= commands/2, false
		})
		r.join()
		eventually(t, "the replica has the old configuration", func() bool {
			return isSoleVoter(r.group.raft().GetConfiguration().Configuration(), r.opts.ID)
		})
		checkFollows := func(when string) {
			time.Sleep(10 * r.opts.Timeouts.Heartbeat)
			if state := r.group.State(); state != raft.Follower || r.group.IsSoleVoter() {
				t.Fatalf("%s, the replica is a %v, and IsSoleVoter is %v", when, state, r.group.IsSoleVoter())
			}
		}
		checkFollows("without its leader")
		r.close()
		r.reopen()
		checkFollows("after a restart")

		setPacketLoss(nil)
		eventually(t, "the replica catches up", func() bool { return len(r.engine.commands()) == commands })
		if err := r.leader.group.AddVoter(r.opts.ID, raft.ServerAddress(r.opts.ID), 0); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the replica leads", func() bool { return r.group.CanRead() || r.leader.transferTo(r.node) == nil && r.group.CanRead() })
		if d := r.group.Damage(); d != (DamageStatus{}) {
			t.Errorf("the replica reports damage: %+v", d)
		}
	})
}

// TestPartlyDeletedReplicaDoesNotElectItself reopens a replica whose log has been deleted, but not its store. The store's
// checkpoint dates from the time when the replica was the only voter.
func TestPartlyDeletedReplicaDoesNotElectItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, "a")
		n.opts.Repair, n.opts.Timeouts = &RepairOptions{OnChange: func(bool) {}}, shortTimeouts
		n.open()
		commit(t, []*node{n}, "write")
		eventually(t, "a checkpoint", func() bool { return n.group.Checkpoint() == nil })
		n.close()
		if err := n.group.PrepareDeletion(); err != nil {
			t.Fatal(err)
		}
		n.log = newMemoryLog()
		n.resetProcess()
		n.open()
		defer n.close()
		time.Sleep(10 * n.opts.Timeouts.Heartbeat)
		if state, doubtful := n.group.State(), n.group.Stats().Doubtful; state != raft.Follower || !doubtful {
			t.Fatalf("the replica is a %v, and Doubtful is %v", state, doubtful)
		}
	})
}
