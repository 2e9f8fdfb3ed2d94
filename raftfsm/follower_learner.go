package raftfsm

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// A message costs the sender, the receiver and the receiver's disk about the same whether it carries one entry or many.
// Raft sends entries as soon as they exist, thousands of messages per second. Commits do not wait for learners, so
// while any replica receives a snapshot or catches up after one, messages to learners are spaced a few milliseconds
// apart, which leaves more CPU time for clients. The delay applies to a lagging learner too, unless the log retained
// for it nears its limit.

// learnerBatchDelay is how long entries accumulate between two messages to a learner.
const learnerBatchDelay = 3 * time.Millisecond

// shouldDelay reports whether to let entries accumulate after sending q to the given replica.
func (t *instanceTransport) shouldDelay(id raft.ServerID, q *raft.AppendEntriesRequest) bool {
	g, sent := t.group, len(q.Entries)
	if sent == 0 || !g.isLogPinned() || g.readServer.hasReaders(id) {
		return false
	}
	if sent >= maxCaughtUpLag && g.isCatchUpUrgent(q.PrevLogEntry) {
		return false
	}
	return slices.ContainsFunc(g.latestConfiguration().Servers, func(s raft.Server) bool {
		return s.ID == id && s.Suffrage != raft.Voter
	})
}

// delayLearner sleeps for learnerBatchDelay if shouldDelay is true. It returns early if the instance stops.
func (t *instanceTransport) delayLearner(id raft.ServerID, q *raft.AppendEntriesRequest) {
	if !t.shouldDelay(id, q) {
		return
	}
	wait := time.NewTimer(learnerBatchDelay)
	defer wait.Stop()
	select {
	case <-wait.C:
	case <-t.instance.context.Done():
	}
}
