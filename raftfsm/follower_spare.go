package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"
)

// A commit needs only the fastest voters. A voter is spare if its last acknowledgement came after those of a quorum.
// Messages to a spare voter are spaced spareBatchDelay apart, so that it stores many entries with one message and one
// sync. If a faster voter stalls or fails, a commit waits at most that much longer. The spare voter's acknowledgement
// then completes the quorum, which ends its pauses.

const (
	// spareBatchDelay is how long entries accumulate between two messages to a spare voter.
	spareBatchDelay = 2 * time.Millisecond
	// No pause follows a message with this many entries or bytes. Larger messages would save little, and the voter must
	// not fall behind.
	fullBatchEntries = 32
	fullBatchBytes   = 256 << 10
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

// roleInCommit returns the role of a follower that is about to be recorded as having the entries up to index. It counts
// the leader as having them.
func (p *confirmer) roleInCommit(id raft.ServerID, term, index uint64) commitRole {
	p.mu.Lock()
	defer p.mu.Unlock()
	if term != p.mu.term {
		return roleNone
	}
	switch onQuorum, votes := p.isOnQuorumWithoutLocked(id, index); {
	case !votes:
		return roleNone
	case onQuorum:
		return roleSpare
	}
	return roleNeeded
}

// isOnQuorum reports whether a quorum has the entries up to index.
func (p *confirmer) isOnQuorum(term, index uint64) (onQuorum bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if term == p.mu.term {
		onQuorum, _ = p.isOnQuorumWithoutLocked("", index)
	}
	return onQuorum
}

// isOnQuorumWithoutLocked reports whether a quorum without the given follower has the entries up to index, and whether that
// follower is a voter.
func (p *confirmer) isOnQuorumWithoutLocked(id raft.ServerID, index uint64) (onQuorum, votes bool) {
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

// shouldPause reports whether the follower is spare and may be paused. Distant followers are not: their rounds are
// pipelined, and the order of their acknowledgements changes too often. Neither are followers that answer reads.
func (g *Group) shouldPause(f *follower) bool {
	if f.progress().role != roleSpare || g.Pipelines() {
		return false
	}
	expedited := g.Uptime() < time.Duration(g.followers.noPauseUntil.Load())
	return !expedited && !g.readServer.hasReaders(f.id)
}

// pauseIfSpare lets entries accumulate after q was sent to a spare voter.
func (g *Group) pauseIfSpare(p *pipeline, q *raft.AppendEntriesRequest) {
	if n := len(q.Entries); n == 0 || n >= fullBatchEntries || !g.shouldPause(p.follower) || totalEntryBytes(q.Entries) >= fullBatchBytes {
		return
	}
	p.pausing.Store(true)
	defer p.pausing.Store(false)
	timer := time.NewTimer(spareBatchDelay)
	defer timer.Stop()
	for g.shouldPause(p.follower) {
		select {
		case <-p.wake:
		case <-timer.C:
			return
		}
	}
}

// Expedite makes the leader send entries to all voters without delay for the next second. It is meant for clients that
// wait for more replicas than a quorum.
func (g *Group) Expedite() {
	g.followers.noPauseUntil.Store(int64(g.opts.Uptime() + expediteDuration))
	for _, f := range g.followers.list() {
		if p := f.progress().pipeline; p != nil {
			wakeUp(p.wake)
		}
	}
}
