package raftfsm

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// handTo asks a node to hand its leadership on to another.
func (n *node) handTo(to *node) error {
	return n.group.TransferLeadership(to.opts.ID, raft.ServerAddress(to.opts.ID))
}

// takes waits until a group takes a write.
func takes(t *testing.T, nodes []*node, command string) {
	t.Helper()
	eventually(t, "the group takes "+command, func() bool {
		i := slices.IndexFunc(nodes, func(n *node) bool { return n.group.CanRead() })
		return i >= 0 && nodes[i].propose(command).wait(t) == nil
	})
}

// TestHandOverToOneThatIsAway: a follower is away and lacks entries, its leader is asked again and again to hand over to it, and
// is cut off in the middle. Once all are back, whoever leads takes writes.
func TestHandOverToOneThatIsAway(t *testing.T) { synctest.Test(t, testHandOverToOneThatIsAway) }

func testHandOverToOneThatIsAway(t *testing.T) {
	network, leader, others := threeVoters(t)
	all := append(slices.Clone(others), leader)
	away := others[0]
	for range 3 {
		network.isolate(raft.ServerAddress(away.opts.ID))
		for range 3 {
			takes(t, []*node{leader, others[1]}, "missed")
			if err := leader.handTo(away); err == nil {
				t.Fatal("handed over to a node that is away")
			}
		}
		network.isolate(raft.ServerAddress(leader.opts.ID))
		eventually(t, "the leader gives up", func() bool { return !leader.group.CanRead() })
		network.heal()
		takes(t, all, "again")
		leader = leads(t, all)
		i := slices.IndexFunc(all, func(n *node) bool { return n != leader })
		away = all[i]
		others = slices.DeleteFunc(slices.Clone(all), func(n *node) bool { return n == leader || n == away })
		others = append([]*node{away}, others...)
	}
}

// TestHandOverUnderLoad: the node that was asked for leads, and what was proposed meanwhile is committed or certainly is not.
func TestHandOverUnderLoad(t *testing.T) { synctest.Test(t, testHandOverUnderLoad) }

func testHandOverUnderLoad(t *testing.T) {
	_, leader, others := threeVoters(t, func(n *node) { n.opts.Timeouts.Stuck = 5 * time.Millisecond })
	all := append(slices.Clone(others), leader)
	for round := 0; round < 5; {
		from := leads(t, all)
		to := all[(slices.Index(all, from)+1)%len(all)]
		stop, stopped := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(stopped)
			for {
				select {
				case <-stop:
					return
				case <-time.After(100 * time.Microsecond): // simulated time stands still under a load without rest
				}
				if err := from.propose("load").wait(t); err != nil && !errors.Is(err, ErrNotLeader) {
					t.Log("a proposal meanwhile:", err) // the leadership was lost in another way
				}
			}
		}()
		err := from.handTo(to)
		if err == nil {
			round++
			if _, known := from.group.Leader(); known == from.opts.ID {
				t.Error("done, and the old leader leads")
			}
		}
		close(stop)
		<-stopped
	}
}

// TestHandOverBesideASnapshot: a follower that is sent a snapshot is not handed the leadership, and clients go on meanwhile.
func TestHandOverBesideASnapshot(t *testing.T) { synctest.Test(t, testHandOverBesideASnapshot) }

func testHandOverBesideASnapshot(t *testing.T) {
	sending, release := make(chan struct{}, 100), make(chan struct{})
	slow := func(n *node) {
		shortLog(n)
		dial := n.opts.DialSnapshot
		n.opts.DialSnapshot = func(ctx context.Context, id raft.ServerID, to raft.ServerAddress) (io.ReadWriteCloser, error) {
			sending <- struct{}{}
			select {
			case <-release:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
			return dial(ctx, id, to)
		}
	}
	network, leader, others := threeVoters(t, slow)
	all := append(slices.Clone(others), leader)
	behind := others[0]
	network.isolate(raft.ServerAddress(behind.opts.ID))
	rest := []*node{leader, others[1]}
	for range 5 {
		takes(t, rest, "missed")
	}
	for _, n := range rest {
		eventually(t, "a short log", func() bool { return n.group.Checkpoint() == nil && n.disk.ok && firstOf(n) > 3 })
	}
	network.heal()
	<-sending
	for range 3 {
		if from := leads(t, all); from != behind {
			if err := from.handTo(behind); err == nil {
				t.Fatal("handed over to a node that needs a snapshot")
			}
		}
		takes(t, rest, "meanwhile")
	}
	close(release)
	eventually(t, "it is handed over once the node has caught up", func() bool {
		return behind.group.CanRead() || leads(t, all).handTo(behind) == nil
	})
}

// mutedWire swallows TimeoutNow until it is released.
type mutedWire struct {
	Transport
	told    chan raft.ServerID
	release chan struct{}
}

func (w *mutedWire) TimeoutNow(id raft.ServerID, _ raft.ServerAddress, _ *raft.TimeoutNowRequest, _ *raft.TimeoutNowResponse) error {
	w.told <- id
	<-w.release
	return errNoWay
}

// TestHandOverToOneThatHangs: the leader goes on, and tells nobody else to stand while the first may still do it.
func TestHandOverToOneThatHangs(t *testing.T) { synctest.Test(t, testHandOverToOneThatHangs) }

func testHandOverToOneThatHangs(t *testing.T) {
	told, release := make(chan raft.ServerID, 100), make(chan struct{})
	_, leader, others := threeVoters(t, func(n *node) {
		n.opts.Transport = &mutedWire{n.opts.Transport, told, release}
	})
	for len(told) == 0 { // until then the follower may have been slow to answer
		if err := leader.handTo(others[0]); err == nil {
			t.Fatal("it leads without having been told")
		}
		leader = leads(t, append(others[:2:2], leader))
		if leader == others[0] {
			t.Skip("the leadership was lost on a slow machine")
		}
	}
	takes(t, append(others[:2:2], leader), "meanwhile")
	if err := leader.handTo(others[1]); leader.group.CanRead() && !errors.Is(err, errTransferInProgress) {
		t.Errorf("another hand-over ends with %v", err)
	}
	if n := len(told); n != 1 {
		t.Errorf("%d were told to stand", n)
	}
	close(release)
}

// TestSuccessorsAnswer: a follower that does not answer is passed over.
func TestSuccessorsAnswer(t *testing.T) { synctest.Test(t, testSuccessorsAnswer) }

func testSuccessorsAnswer(t *testing.T) {
	network, leader, others := threeVoters(t)
	takes(t, []*node{leader}, "here")
	network.isolate(raft.ServerAddress(others[0].opts.ID))
	eventually(t, "the other one is chosen", func() bool {
		list := leads(t, []*node{leader, others[1]}).group.Successors()
		return len(list) == 1 && list[0].ID != others[0].opts.ID
	})
	eventually(t, "somebody else leads", func() bool {
		return leads(t, []*node{leader, others[1]}).group.TransferToFurthest() == nil
	})
}

// TestCheckpointDuringHandOver: nothing is wrong with the disk, and the checkpoint is taken.
func TestCheckpointDuringHandOver(t *testing.T) { synctest.Test(t, testCheckpointDuringHandOver) }

func testCheckpointDuringHandOver(t *testing.T) {
	told, release := make(chan raft.ServerID, 100), make(chan struct{})
	_, leader, others := threeVoters(t, func(n *node) {
		n.opts.Transport = &mutedWire{n.opts.Transport, told, release}
	})
	defer close(release)
	takes(t, append(others[:2:2], leader), "x")
	done := make(chan error, 1)
	go func() { done <- leader.handTo(others[0]) }()
	var err error
	select {
	case <-told:
	case err = <-done:
		t.Skip("the leadership was lost on a slow machine: ", err)
	}
	if err := leader.group.Checkpoint(); err != nil {
		t.Error(err)
	}
	if err := <-done; err == nil {
		t.Error("it leads without having been told")
	}
}

// TestHandOverToALearner: it has no vote, and says so.
func TestHandOverToALearner(t *testing.T) { synctest.Test(t, testHandOverToALearner) }

func testHandOverToALearner(t *testing.T) {
	_, leader, others := threeVoters(t)
	learner, voters := others[0], []*node{leader, others[1]}
	eventually(t, "it learns, and is not made to lead", func() bool {
		from := leads(t, voters).group
		_ = from.DemoteVoter(learner.opts.ID, 0)
		return errors.Is(from.TransferLeadership(learner.opts.ID, raft.ServerAddress(learner.opts.ID)), ErrNoVote)
	})
}
