package raftfsm

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// A group of two replicas has one voter, so that it survives the loss of the other. Raft then commits an entry that only one disk
// has. The leader therefore applies its entries only after a learner has stored them too, as long as one keeps up.

// An entry waits for its second copy while a learner answers. The learners that have missed it are not awaited again until they
// have caught up.
const (
	// maxLearnerSilence is how long no learner may answer.
	maxLearnerSilence = 2 * time.Second
	// maxSecondCopyWait ends the wait for a learner that answers heartbeats, but whose disk has stalled.
	maxSecondCopyWait   = 10 * time.Second
	learnerPollInterval = maxLearnerSilence / 8
)

// idleRetryDelay is how long after such a miss only entries show that a learner keeps up. Other requests need no disk.
const idleRetryDelay = 10 * time.Second

// recordPace records that the follower has accepted q. It keeps up if it lacks no committed entry, and has not nearly missed this one.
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
	return !g.hasOtherVoter() && g.opts.IsReplicated()
}

func (g *Group) hasOtherVoter() bool { return g.otherVoters() > 0 }

// presumeLearnersKeepUp is called after an election. Without it, the first entries of a term would be on one disk.
func (g *Group) presumeLearnersKeepUp() {
	term, leads := g.electedTerm()
	if !leads {
		return
	}
	for _, s := range g.latestConfiguration().Servers {
		if s.Suffrage != raft.Voter {
			g.followers.get(s.ID).updateInTerm(term, func(p *progress) { p.keepsUp = true })
		}
	}
}

// awaitSecondCopy is called before the leader applies its own proposals, which end with the given entry.
func (g *Group) awaitSecondCopy(l *raft.Log, stop <-chan struct{}) {
	if !g.needsSecondCopy() {
		return
	}
	s := g.followers
	if s.expectsCopy(l) {
		s.awaitCopy(l, stop)
	}
	g.logCopies(l.Term)
}

// logCopies logs when writes begin and cease to be acknowledged from one disk.
func (g *Group) logCopies(term uint64) {
	s := g.followers
	onOneDisk := s.noneKeepsUp(term)
	if s.onOneDisk.Swap(onOneDisk) == onOneDisk {
		return
	}
	if onOneDisk {
		g.opts.Logger.Warn("writes are on one disk until another replica of the shard keeps up", "shard", g.opts.Group)
	} else {
		g.opts.Logger.Info("writes wait for a second disk again", "shard", g.opts.Group)
	}
}

// isOnOneDisk reports whether this replica leads, and acknowledges writes without the second copy that it needs.
func (g *Group) isOnOneDisk() bool {
	term, leads := g.electedTerm()
	return leads && g.needsSecondCopy() && g.followers.noneKeepsUp(term)
}

// noneKeepsUp reports whether there are followers, and none of them both is awaited and has responded in the term.
func (s *followerSet) noneKeepsUp(term uint64) bool {
	list := s.list()
	return len(list) > 0 && !slices.ContainsFunc(list, func(f *follower) bool {
		p := f.progressIn(term)
		return p.keepsUp && p.responses > 0
	})
}

// awaitCopy waits until expectsCopy is false. If it gives up, no follower counts as keeping up.
func (s *followerSet) awaitCopy(l *raft.Log, stop <-chan struct{}) {
	poll := time.NewTicker(learnerPollInterval)
	defer poll.Stop()
	var waited, silence time.Duration
	responses := s.responsesIn(l.Term)
	for s.expectsCopy(l) {
		select {
		case <-s.acknowledged:
			continue
		case <-stop:
			return
		case <-poll.C:
		}
		waited += learnerPollInterval
		silence += learnerPollInterval
		if latest := s.responsesIn(l.Term); latest != responses {
			responses, silence = latest, 0
		}
		if silence >= maxLearnerSilence || waited >= maxSecondCopyWait {
			s.stopAwaiting(l.Term)
		}
	}
}

// responsesIn returns how often the awaited followers have responded in a term.
func (s *followerSet) responsesIn(term uint64) (responses uint64) {
	for _, f := range s.list() {
		if p := f.progressIn(term); p.keepsUp {
			responses += p.responses
		}
	}
	return responses
}

func (s *followerSet) stopAwaiting(term uint64) {
	retryAt := s.now() + idleRetryDelay
	for _, f := range s.list() {
		f.updateInTerm(term, func(p *progress) { p.keepsUp, p.idleRetryAt = false, retryAt })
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
