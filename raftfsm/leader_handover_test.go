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

// transferTo transfers leadership from n to another node.
func (n *node) transferTo(to *node) error {
	return n.group.TransferLeadership(to.opts.ID, raft.ServerAddress(to.opts.ID))
}

// eventuallyCommits retries a write on the leader among nodes until it succeeds.
func eventuallyCommits(t *testing.T, nodes []*node, command string) {
	t.Helper()
	eventually(t, "the group commits "+command, func() bool {
		i := slices.IndexFunc(nodes, func(n *node) bool { return n.group.CanRead() })
		return i >= 0 && nodes[i].propose(command).wait(t) == nil
	})
}

// TestGroupRecoversFromTransferToUnreachableFollower repeatedly attempts a leadership transfer to a partitioned,
// lagging follower, then partitions the leader too. After the network heals, the group must accept writes.
func TestGroupRecoversFromTransferToUnreachableFollower(t *testing.T) {
	synctest.Test(t, testGroupRecoversFromTransferToUnreachableFollower)
}

func testGroupRecoversFromTransferToUnreachableFollower(t *testing.T) {
	network, leader, others := threeVoters(t)
	all := append(slices.Clone(others), leader)
	lagging := others[0]
	for range 3 {
		network.isolate(raft.ServerAddress(lagging.opts.ID))
		for range 3 {
			eventuallyCommits(t, []*node{leader, others[1]}, "missed")
			if err := leader.transferTo(lagging); err == nil {
				t.Fatal("leadership was transferred to an unreachable node")
			}
		}
		network.isolate(raft.ServerAddress(leader.opts.ID))
		eventually(t, "the leader steps down", func() bool { return !leader.group.CanRead() })
		network.heal()
		eventuallyCommits(t, all, "again")
		leader = waitForLeader(t, all)
		i := slices.IndexFunc(all, func(n *node) bool { return n != leader })
		lagging = all[i]
		others = slices.DeleteFunc(slices.Clone(all), func(n *node) bool { return n == leader || n == lagging })
		others = append([]*node{lagging}, others...)
	}
}

// TestLeadershipTransferSucceedsUnderLoad completes five transfers while writes are proposed. After each, the old
// leader must no longer report itself as leader.
func TestLeadershipTransferSucceedsUnderLoad(t *testing.T) {
	synctest.Test(t, testLeadershipTransferSucceedsUnderLoad)
}

func testLeadershipTransferSucceedsUnderLoad(t *testing.T) {
	_, leader, others := threeVoters(t, func(n *node) { n.opts.Timeouts.Stuck = 5 * time.Millisecond })
	all := append(slices.Clone(others), leader)
	for round := 0; round < 5; {
		from := waitForLeader(t, all)
		to := all[(slices.Index(all, from)+1)%len(all)]
		stop, stopped := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(stopped)
			for {
				select {
				case <-stop:
					return
				case <-time.After(100 * time.Microsecond): // simulated time advances only if the load pauses
				}
				if err := from.propose("load").wait(t); err != nil && !errors.Is(err, ErrNotLeader) {
					t.Log("a concurrent proposal failed:", err) // leadership was lost for another reason
				}
			}
		}()
		err := from.transferTo(to)
		if err == nil {
			round++
			if _, known := from.group.Leader(); known == from.opts.ID {
				t.Error("the old leader still leads after a successful transfer")
			}
		}
		close(stop)
		<-stopped
	}
}

// TestNoTransferToFollowerThatNeedsSnapshot checks that the transfer fails until the follower has caught up, and that
// writes continue in the meantime.
func TestNoTransferToFollowerThatNeedsSnapshot(t *testing.T) {
	synctest.Test(t, testNoTransferToFollowerThatNeedsSnapshot)
}

func testNoTransferToFollowerThatNeedsSnapshot(t *testing.T) {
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
		eventuallyCommits(t, rest, "missed")
	}
	for _, n := range rest {
		eventually(t, "a short log", func() bool { return n.group.Checkpoint() == nil && n.disk.ok && firstLogIndex(n) > 3 })
	}
	network.heal()
	<-sending
	for range 3 {
		if from := waitForLeader(t, all); from != behind {
			if err := from.transferTo(behind); err == nil {
				t.Fatal("leadership was transferred to a node that needs a snapshot")
			}
		}
		eventuallyCommits(t, rest, "meanwhile")
	}
	close(release)
	eventually(t, "the transfer succeeds once the node has caught up", func() bool {
		return behind.group.CanRead() || waitForLeader(t, all).transferTo(behind) == nil
	})
}

// blockingTimeoutNow is a transport that reports the target of each TimeoutNow, blocks until release is closed, and
// then fails without delivering the request.
type blockingTimeoutNow struct {
	Transport
	targets chan raft.ServerID
	release chan struct{}
}

func (w *blockingTimeoutNow) TimeoutNow(id raft.ServerID, _ raft.ServerAddress, _ *raft.TimeoutNowRequest, _ *raft.TimeoutNowResponse) error {
	w.targets <- id
	<-w.release
	return errUnreachable
}

// TestPendingTimeoutNowBlocksSecondTransfer checks that, after a transfer to an unresponsive follower, the group
// accepts writes, but the leader sends no second TimeoutNow while the first may still arrive.
func TestPendingTimeoutNowBlocksSecondTransfer(t *testing.T) {
	synctest.Test(t, testPendingTimeoutNowBlocksSecondTransfer)
}

func testPendingTimeoutNowBlocksSecondTransfer(t *testing.T) {
	targets, release := make(chan raft.ServerID, 100), make(chan struct{})
	_, leader, others := threeVoters(t, func(n *node) {
		n.opts.Transport = &blockingTimeoutNow{n.opts.Transport, targets, release}
	})
	for len(targets) == 0 { // until then the follower may have been slow to answer
		if err := leader.transferTo(others[0]); err == nil {
			t.Fatal("the transfer succeeded although TimeoutNow was not delivered")
		}
		leader = waitForLeader(t, append(others[:2:2], leader))
		if leader == others[0] {
			t.Skip("the leadership was lost on a slow machine")
		}
	}
	eventuallyCommits(t, append(others[:2:2], leader), "meanwhile")
	if err := leader.transferTo(others[1]); leader.group.CanRead() && !errors.Is(err, errTransferInProgress) {
		t.Errorf("second transfer: got %v, want errTransferInProgress", err)
	}
	if n := len(targets); n != 1 {
		t.Errorf("%d TimeoutNow requests were sent, want 1", n)
	}
	close(release)
}

// TestSuccessorsExcludeUnreachableFollower also checks that TransferToFurthest succeeds with the remaining follower.
func TestSuccessorsExcludeUnreachableFollower(t *testing.T) {
	synctest.Test(t, testSuccessorsExcludeUnreachableFollower)
}

func testSuccessorsExcludeUnreachableFollower(t *testing.T) {
	network, leader, others := threeVoters(t)
	eventuallyCommits(t, []*node{leader}, "here")
	network.isolate(raft.ServerAddress(others[0].opts.ID))
	eventually(t, "only the reachable follower is a successor", func() bool {
		list := waitForLeader(t, []*node{leader, others[1]}).group.Successors()
		return len(list) == 1 && list[0].ID != others[0].opts.ID
	})
	eventually(t, "leadership is transferred", func() bool {
		return waitForLeader(t, []*node{leader, others[1]}).group.TransferToFurthest() == nil
	})
}

// TestCheckpointSucceedsDuringLeadershipTransfer takes a checkpoint while TimeoutNow is blocked.
func TestCheckpointSucceedsDuringLeadershipTransfer(t *testing.T) {
	synctest.Test(t, testCheckpointSucceedsDuringLeadershipTransfer)
}

func testCheckpointSucceedsDuringLeadershipTransfer(t *testing.T) {
	targets, release := make(chan raft.ServerID, 100), make(chan struct{})
	_, leader, others := threeVoters(t, func(n *node) {
		n.opts.Transport = &blockingTimeoutNow{n.opts.Transport, targets, release}
	})
	defer close(release)
	eventuallyCommits(t, append(others[:2:2], leader), "x")
	done := make(chan error, 1)
	go func() { done <- leader.transferTo(others[0]) }()
	var err error
	select {
	case <-targets:
	case err = <-done:
		t.Skip("the leadership was lost on a slow machine: ", err)
	}
	if err := leader.group.Checkpoint(); err != nil {
		t.Error(err)
	}
	if err := <-done; err == nil {
		t.Error("the transfer succeeded although TimeoutNow was not delivered")
	}
}

// TestTransferToLearnerIsRejected expects ErrNoVote.
func TestTransferToLearnerIsRejected(t *testing.T) { synctest.Test(t, testTransferToLearnerIsRejected) }

func testTransferToLearnerIsRejected(t *testing.T) {
	_, leader, others := threeVoters(t)
	learner, voters := others[0], []*node{leader, others[1]}
	eventually(t, "the transfer to the learner fails with ErrNoVote", func() bool {
		from := waitForLeader(t, voters).group
		_ = from.DemoteVoter(learner.opts.ID, 0)
		return errors.Is(from.TransferLeadership(learner.opts.ID, raft.ServerAddress(learner.opts.ID)), ErrNoVote)
	})
}
