package raftfsm

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// TestVoteRequestsWaitUntilInstanceIsReady checks that outgoing vote and pre-vote requests do not access the group
// before it has adopted the Raft instance. Raft starts slightly earlier, and a process pause can trigger an election in
// between.
func TestVoteRequestsWaitUntilInstanceIsReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		n := newNode(t, "a").open().ready()
		defer n.close()
		s := newSentry(n.group)
		s.ballots.otherVoters = func() int {
			asked.Add(1)
			return 1
		}
		i := &instance{raft: n.group.raft(), ready: make(chan struct{}), context: t.Context()}
		l := &instanceTransport{sentry: s, instance: i}
		go func() { _ = l.RequestVote("b", "b", &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{}) }()
		go func() { _ = l.RequestPreVote("b", "b", &raft.RequestPreVoteRequest{}, &raft.RequestPreVoteResponse{}) }()
		synctest.Wait()
		if n := asked.Load(); n != 0 {
			t.Errorf("the group was accessed %d times before the instance was ready", n)
		}
		close(i.ready)
		synctest.Wait()
		if n := asked.Load(); n != 2 {
			t.Errorf("%d requests were sent after the instance was ready, want 2", n)
		}
	})
}
