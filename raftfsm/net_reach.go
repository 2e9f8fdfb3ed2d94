package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/lock"
)

// reachability lets replication to an unreachable follower wait until the follower responds again. Raft would instead
// retry with a backoff that grows to ten seconds, so a returning node could lack recent entries for as long as it had
// been absent, and the group would tolerate no further failure during that time. Heartbeats have no such backoff, so
// their responses signal when to retry.
type reachability struct {
	mu struct {
		lock.Leaf
		waiters map[raft.ServerID]chan struct{} // closed when the follower next responds
	}
}

// maxReachableWait limits the wait. Raft then counts a failure and checks whether it should still replicate to the
// follower.
const maxReachableWait = time.Minute

// nextResponse returns a channel that is closed when the follower next responds.
func (r *reachability) nextResponse(id raft.ServerID) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.mu.waiters[id]
	if c == nil {
		if r.mu.waiters == nil {
			r.mu.waiters = map[raft.ServerID]chan struct{}{}
		}
		c = make(chan struct{})
		r.mu.waiters[id] = c
	}
	return c
}

// noteResponse wakes the goroutines that wait for a response from the follower.
func (r *reachability) noteResponse(id raft.ServerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.mu.waiters[id]; c != nil {
		close(c)
		delete(r.mu.waiters, id)
	}
}

// awaitReachable blocks until the channel is closed, the instance stops or maxReachableWait has passed.
func (i *instance) awaitReachable(answered <-chan struct{}) {
	bound := time.NewTimer(maxReachableWait)
	defer bound.Stop()
	select {
	case <-answered:
	case <-i.context.Done():
	case <-bound.C:
	}
}
