package raftfsm

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// A group of two replicas has one voter, so that it survives the loss of the other. Raft then commits an entry that only one disk
// has. The leader therefore applies its entries only after a learner has stored them too, as long as one keeps up.

// maxSecondCopyWait is how long an entry waits for its second copy. The learners that have missed it are not awaited again until
// they keep up.
const maxSecondCopyWait = 500 * time.Millisecond

// idleRetryDelay is how long after such a miss only entries show that a learner keeps up. Other requests need no disk.
const idleRetryDelay = 10 * time.Second

// recordPace records that the follower has accepted q. It keeps up if it has done so promptly, and lacks no committed entry.
func (p *progress) recordPace(q *raft.AppendEntriesRequest, sentAt, now time.Duration) {
	if isHeartbeat(q) || len(q.Entries) == 0 && now < p.idleRetryAt {
		return
	}
	if lastIndexOf(q) >= q.LeaderCommitIndex && now-sentAt <= maxSecondCopyWait/2 {
		p.keepsUp = true
	}
}

// needsSecondCopy reports whether this replica is the only voter of a group that is meant to have more copies.
func (g *Group) needsSecondCopy() bool {
	hasOtherVoter := slices.ContainsFunc(g.latestConfiguration().Servers, func(s raft.Server) bool {
		return s.Suffrage == raft.Voter && s.ID != g.opts.ID
	})
	return !hasOtherVoter && g.opts.IsReplicated != nil && g.opts.IsReplicated()
}

// awaitSecondCopy is called before the leader applies its own proposals, which end with the given entry.
func (g *Group) awaitSecondCopy(l *raft.Log, stop <-chan struct{}) {
	s := g.followers
	if !g.needsSecondCopy() || !s.expectsCopy(l) {
		return
	}
	timer := time.NewTimer(maxSecondCopyWait)
	defer timer.Stop()
	for s.expectsCopy(l) {
		select {
		case <-s.acknowledged:
		case <-timer.C:
			retryAt := s.now() + idleRetryDelay
			for _, f := range s.list() {
				f.updateInTerm(l.Term, func(p *progress) { p.keepsUp, p.idleRetryAt = false, retryAt })
			}
			return
		case <-stop:
			return
		}
	}
}

// expectsCopy reports whether no follower has the entry, and one keeps up.
func (s *followerSet) expectsCopy(l *raft.Log) (expected bool) {
	for _, f := range s.list() {
		p := f.progressIn(l.Term)
		if p.matchIndex >= l.Index {
			return false
		}
		expected = expected || p.keepsUp
	}
	return expected
}
