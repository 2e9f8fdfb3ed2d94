package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/tick"
)

// Raft sends entries as soon as they exist, and repeats the commit index as long as there are none. A message costs the sender,
// the receiver and the receiver's disk about the same with one entry as with twenty. The transport therefore keeps Raft's
// replication goroutine for a while after a request, in two cases:
//
//   - No commit waits for the follower, so its entries accumulate. That is true of a spare voter, whose last acknowledgement came
//     after those of a quorum, and of a learner while some replica is being copied. If a faster voter stalls or fails, a commit
//     waits at most pauseStep longer. The spare voter's acknowledgement then completes the quorum, which ends its pauses.
//   - The group is idle: the request has told the follower that the whole log is committed. The next entry ends this pause.

const (
	// maxPause is the longest time for which entries accumulate.
	maxPause = 10 * time.Millisecond
	// pauseStep is how long after a new entry a pause checks whether that has reached a quorum.
	pauseStep = 2 * time.Millisecond
	// No pause follows a message to a voter with this many entries or bytes. Larger messages would save little, and the voter must
	// not fall behind.
	fullBatchEntries = 32
	fullBatchBytes   = 256 << 10
	// maxIdlePause limits the pause of an idle group. Together with Raft's own timer, it is shorter than currentWithin.
	maxIdlePause = 500 * time.Millisecond
	// expediteDuration is how long Expedite suspends the pauses.
	expediteDuration = time.Second
)

// commitRole is the part that a follower's acknowledgement played in committing entries.
type commitRole uint32

const (
	roleNone   commitRole = iota // the follower is a learner, or has not acknowledged entries yet
	roleNeeded                   // the entries were not on a quorum without the follower
	roleSpare                    // they were
)

// roleInCommit returns the role of a follower that is about to be recorded as having the entries up to index.
func (p *confirmer) roleInCommit(id raft.ServerID, term, index uint64) commitRole {
	switch onQuorum, votes := p.isOnQuorumWithout(id, term, index); {
	case !votes:
		return roleNone
	case onQuorum:
		return roleSpare
	}
	return roleNeeded
}

// isOnQuorum reports whether a quorum has the entries up to index.
func (p *confirmer) isOnQuorum(term, index uint64) bool {
	onQuorum, _ := p.isOnQuorumWithout("", term, index)
	return onQuorum
}

// isOnQuorumWithout reports whether a quorum without the given follower has the entries up to index, and whether that
// follower is a voter. It counts the leader as having them.
func (p *confirmer) isOnQuorumWithout(id raft.ServerID, term, index uint64) (onQuorum, votes bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if term != p.mu.term {
		return false, false
	}
	p.refreshVotersLocked()
	voters, copies := len(p.mu.voters), 0
	if p.mu.selfVotes {
		voters, copies = voters+1, 1
	}
	for _, v := range p.mu.voters {
		if v.ID == id {
			votes = true
		} else if v.follower.progressIn(p.mu.term).matchIndex >= index {
			copies++
		}
	}
	return copies > voters/2, votes
}

// mayAccumulate reports whether entries may accumulate after q was sent to a follower. They never do for one that answers reads.
// Distant voters get none either: their rounds are pipelined, and the order of their acknowledgements changes too often.
func (g *Group) mayAccumulate(f *follower, q *raft.AppendEntriesRequest) bool {
	sent := len(q.Entries)
	switch role := f.progress().role; {
	case sent == 0, role == roleNeeded, g.readServer.hasReaders(f.id):
		return false
	case role == roleSpare:
		expedited := g.Uptime() < time.Duration(g.followers.noPauseUntil.Load())
		return !expedited && !g.Pipelines() && sent < fullBatchEntries && totalEntryBytes(q.Entries) < fullBatchBytes
	case f.progress().keepsUp && g.needsSecondCopy():
		return false
	case !g.isLogPinned(), sent >= maxCaughtUpLag && g.isCatchUpUrgent(q.PrevLogEntry):
		return false
	}
	c := g.latestConfiguration()
	return isMember(c, f.id) && !isVoter(c.Servers, f.id)
}

// pausePipeline is the pause after Raft has passed q to a pipeline.
func (g *Group) pausePipeline(p *pipeline, q *raft.AppendEntriesRequest) {
	switch {
	case len(q.Entries) == 0 && q.LeaderCommitIndex == q.PrevLogEntry:
		g.awaitEntries(p, q.PrevLogEntry)
	case g.mayAccumulate(p.follower, q):
		g.accumulateEntries(p.follower, q, p.wake)
	}
}

// accumulateEntries returns after maxPause, or earlier if the entries after q are needed or fill a message. A signal on wake, which
// may be nil, makes it check mayAccumulate again.
func (g *Group) accumulateEntries(f *follower, q *raft.AppendEntriesRequest, wake <-chan struct{}) {
	sent, end := lastIndexOf(q), g.Uptime()+maxPause
	timer := time.NewTimer(maxPause)
	defer timer.Stop()
	appended := g.followers.appendedAfter(sent) // nil while the timer runs for a pauseStep
	for {
		select {
		case <-wake:
		case <-appended:
			appended = nil
			timer.Reset(min(pauseStep, end-g.Uptime()))
		case <-timer.C:
			stored, left := g.LastIndex(), end-g.Uptime()
			if appended != nil || left <= 0 || stored >= sent+fullBatchEntries || !g.confirmer.isOnQuorum(q.Term, stored) {
				return
			}
			appended = g.followers.appendedAfter(stored)
			timer.Reset(left)
		}
		if !g.mayAccumulate(f, q) {
			return
		}
	}
}

// awaitEntries is the pause of an idle group, whose log ends at last. It also ends if the pipeline or a heartbeat fails.
func (g *Group) awaitEntries(p *pipeline, last uint64) {
	timer := time.NewTimer(tick.Delay(min(maxIdlePause, g.opts.Timeouts.Heartbeat*5/4)))
	defer timer.Stop()
	select {
	case <-g.followers.appendedAfter(last):
	case <-p.wake:
	case <-timer.C:
	case <-p.context.Done():
	}
}

// noteAppend records that Raft is about to store entries up to last.
func (s *followerSet) noteAppend(last uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.lastAppended = last
	s.mu.appended.notify()
}

// endIdlePauses makes Raft repeat the commit index soon.
func (s *followerSet) endIdlePauses() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.appended.notify()
}

// appendedAfter returns a channel that is closed once Raft has begun to store an entry after index, or by endIdlePauses.
func (s *followerSet) appendedAfter(index uint64) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.lastAppended > index {
		past := make(chan struct{})
		close(past)
		return past
	}
	return s.mu.appended.next()
}

// Expedite makes the leader send entries to all voters without delay for the next second. It is meant for clients that
// wait for more replicas than a quorum.
func (g *Group) Expedite() {
	g.followers.noPauseUntil.Store(int64(g.opts.Uptime() + expediteDuration))
	for _, f := range g.followers.list() {
		f.reviewPause()
	}
}

// reviewPause makes the follower's pipeline check whether its pause should end.
func (f *follower) reviewPause() {
	if p := f.progress().pipeline; p != nil {
		wakeUp(p.wake)
	}
}
