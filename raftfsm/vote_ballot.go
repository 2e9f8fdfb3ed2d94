package raftfsm

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// A voter that may have lost entries (vote_memory.go) still responds to vote requests, but marks its response as
// suspect. A suspect vote counts only if all voters grant their votes, and the same holds for every vote for a suspect
// candidate. In a unanimous election no voter's log is ahead of the candidate's, so no surviving entry is lost. After a
// power loss that hits the whole group, the longest log therefore wins once all voters are back. A majority of ordinary
// votes does not wait for the other voters.

// ballots tracks a candidate's current round of pre-votes and its current round of votes.
type ballots struct {
	otherVoters func() int // returns the number of voters other than this replica
	// timeout limits how long a suspect vote waits for the other votes.
	timeout time.Duration
	stop    <-chan struct{}
	// onUnanimous is called once per round in which suspect votes, not pre-votes, count because the election is
	// unanimous.
	onUnanimous func()

	mu struct {
		lock.Leaf
		votes, preVotes *ballot
	}
}

// ballot is one round of votes or pre-votes.
type ballot struct {
	term      uint64
	asked     map[raft.ServerID]bool
	missing   int           // votes not granted yet
	suspects  atomic.Int32  // voters that have marked their response as suspect
	decided   chan struct{} // closed once all votes are granted, one is refused, or a new round begins
	unanimous bool          // all votes were granted
	// onUnanimous was called
	reported bool
}

// join records that a voter is being asked, and returns the round to which the request belongs. It replaces *round with
// a new round if the term differs or the voter was already asked.
func (b *ballots) join(round **ballot, term uint64, id raft.ServerID) *ballot {
	others := b.otherVoters()
	b.mu.Lock()
	defer b.mu.Unlock()
	r := *round
	if r == nil || r.term != term || r.asked[id] {
		if r != nil {
			r.decideLocked(false)
		}
		r = &ballot{term: term, asked: make(map[raft.ServerID]bool), missing: others, decided: make(chan struct{})}
		*round = r
	}
	r.asked[id] = true
	return r
}

// decideLocked sets the outcome of the round, unless it is already decided.
func (r *ballot) decideLocked(unanimous bool) {
	select {
	case <-r.decided:
	default:
		r.unanimous = unanimous
		close(r.decided)
	}
}

// recordVote records a response and reports whether the vote counts. A granted suspect vote counts only in a unanimous
// election, so the call then blocks until the round is decided or times out.
func (b *ballots) recordVote(r *ballot, granted, suspect bool) bool {
	b.mu.Lock()
	if !granted {
		r.decideLocked(false)
	} else if r.missing--; r.missing == 0 {
		r.decideLocked(true)
	}
	b.mu.Unlock()
	if !granted || !suspect {
		return granted
	}
	late := time.NewTimer(b.timeout)
	defer late.Stop()
	select {
	case <-r.decided:
	case <-late.C:
		return false
	case <-b.stop:
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.unanimous && r == b.mu.votes && !r.reported {
		r.reported = true
		b.onUnanimous()
	}
	return r.unanimous
}

// suspectsIn returns the number of other voters that were suspect when they voted for this replica in a term.
func (b *ballots) suspectsIn(term uint64) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r := b.mu.votes; r != nil && r.term == term {
		return int(r.suspects.Load())
	}
	return 0
}

// collectVote calls send, which fills in header and granted, and records the vote in the ballot. It clears granted if
// the vote does not count.
func (s *sentry) collectVote(b *ballot, header *raft.RPCHeader, granted *bool, send func() error) error {
	suspect := !s.group.electionCondition().MayVoteInMajority()
	err := send()
	if isSuspect(*header) {
		b.suspects.Add(1)
	}
	suspect = suspect || !s.group.electionCondition().MayVoteInMajority() || isSuspect(*header)
	*granted = s.ballots.recordVote(b, err == nil && *granted, suspect)
	return err
}
