package raftfsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// Voters lose a leader at nearly the same time. Raft would let them all win their pre-votes, split the vote, and try again
// after one to two timeouts. It also waits that long after a refusal, even by a voter that loses the leader a millisecond
// later. Voters that have declared the loss (election_watch.go) therefore order their pre-votes:
//
//   - They ask in the order of their ranks, a few milliseconds apart, and soon repeat a request that was refused.
//   - A candidate refuses one with a shorter log, or with the same log and a later rank. It then asks at once itself.
//   - A voter that has granted a pre-vote suspends its own campaign for a while.
//
// Of two candidates, only one thus gets the other's pre-vote. Messages do not change, so other voters need not know these rules.
// Raft sees one response to each request, and waits for it as it would for a slow voter.

const (
	// The following are fractions of the timeout. The figures are for its default.
	turnDivisor       = 40  // between the first requests of consecutive ranks: 10 ms
	firstRetryDivisor = 200 // before a refused request is repeated: 2 ms, and then twice as long each time
	yieldDivisor      = 4   // for which a voter suspends its campaign: 100 ms
)

// campaign is the state of a replica's requests for pre-votes.
type campaign struct {
	mu struct {
		lock.Leaf
		request    *raft.RequestPreVoteRequest // of Raft's latest round, which sends the same to all voters
		yieldUntil time.Duration               // by Patience.Running
		changed    broadcast                   // waiting requests should check again
	}
}

// begin records that Raft sends q. If that begins a round, the requests of earlier rounds end.
func (c *campaign) begin(q *raft.RequestPreVoteRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.request != q {
		c.mu.request = q
		c.mu.changed.notify()
	}
}

// retry makes the waiting requests check whether they may be sent.
func (c *campaign) retry() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.changed.notify()
}

// watch reports whether q is the latest request, and returns a channel that is closed when q should check again.
func (c *campaign) watch(q *raft.RequestPreVoteRequest) (isLatest bool, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.request == q, c.mu.changed.next()
}

func (c *campaign) yieldUntil() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.yieldUntil
}

// RequestVote requests a vote. If the voter or this replica may have lost entries, the vote is granted only in a unanimous
// election. It first waits until the instance is current, because counting votes depends on the instance's configuration.
func (t *instanceTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestVoteRequest, a *raft.RequestVoteResponse) error {
	if err := t.instance.awaitReady(); err != nil {
		return err
	}
	t.group.noteVoteRequest(q)
	b := t.ballots.join(&t.ballots.mu.votes, q.Term, id)
	return t.collectVote(b, &a.RPCHeader, &a.Granted, func() error { return t.Transport.RequestVote(id, to, t.promises.withRelease(q), a) })
}

// RequestPreVote is like RequestVote for a pre-vote; Raft uses pre-votes only if the transport has this method.
func (t *instanceTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestPreVoteRequest,
	a *raft.RequestPreVoteResponse) error {
	if err := t.instance.awaitReady(); err != nil {
		return err
	}
	b := t.ballots.join(&t.ballots.mu.preVotes, q.Term, id)
	return t.collectVote(b, &a.RPCHeader, &a.Granted, func() error { return t.awaitPreVote(id, to, q, a) })
}

// awaitPreVote sends q whenever the rules allow it, until a voter grants it, fails, or has a later term. If Raft's round ends
// first, a is a refusal. Unless the leader is declared lost, q is sent at once or not at all.
func (t *instanceTransport) awaitPreVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestPreVoteRequest, a *raft.RequestPreVoteResponse) error {
	g, r := t.group, t.instance.raft
	g.campaign.begin(q)
	roundEnd := time.NewTimer(2 * g.opts.Timeouts.Heartbeat)
	defer roundEnd.Stop()
	backoff := g.opts.Timeouts.Heartbeat / firstRetryDivisor
	*a = raft.RequestPreVoteResponse{Term: q.Term}
	for {
		isLatest, changed := g.campaign.watch(q)
		if !isLatest || r.State() != raft.Candidate || r.CurrentTerm() >= q.Term {
			return nil
		}
		wait := g.campaignDelay()
		if wait == 0 {
			var response raft.RequestPreVoteResponse
			err := t.Transport.RequestPreVote(id, to, q, &response)
			if err != nil || response.Term > q.Term || response.Granted && !g.isYielding() {
				*a = response
				return err
			}
			wait = never
			if g.quickElectionLeft(g.watch.loss.Load()) > 0 {
				wait, backoff = backoff, min(2*backoff, g.opts.Timeouts.Heartbeat)
			}
		}
		select {
		case <-changed:
		case <-time.After(max(wait, time.Millisecond)):
		case <-roundEnd.C:
			return nil
		case <-t.instance.context.Done():
			return nil
		}
	}
}

// campaignDelay returns how long the replica must wait before it asks for a pre-vote, or never.
func (g *Group) campaignDelay() time.Duration {
	if !g.mayCampaign() {
		return never
	}
	loss := g.watch.loss.Load()
	if loss == nil {
		return 0
	}
	turn := loss.declaredAt
	if !loss.invited.Load() {
		turn += time.Duration(g.rankWithout(loss.leader.id)) * g.opts.Timeouts.Heartbeat / turnDivisor
	}
	return max(max(turn, g.campaign.yieldUntil())-g.opts.Patience.Running(), 0)
}

// isYielding reports whether the replica has suspended its campaign in favor of another.
func (g *Group) isYielding() bool {
	return g.hasLostLeader() && g.opts.Patience.Running() < g.campaign.yieldUntil()
}

// reviewPreVote takes Raft's answer to another candidate's request, and returns the one to send.
func (g *Group) reviewPreVote(q *raft.RequestPreVoteRequest, granted bool) bool {
	loss, term := g.watch.loss.Load(), g.sentry.fence.term.Load()
	mayWin := loss != nil && g.mayCampaign() && g.electionCondition().MayVoteInMajority()
	c := &g.campaign
	c.mu.Lock()
	defer c.mu.Unlock()
	own := c.mu.request
	isBetter := mayWin && own != nil && own.Term > term && compareCandidates(g.opts.Group, own, q) < 0
	if isBetter {
		loss.invited.Store(true)
		c.mu.changed.notify()
	}
	isTaken := q.Term <= term // by an election that has begun
	if g.quickElectionLeft(loss) > 0 && (isBetter || isTaken) {
		return false
	}
	if granted {
		c.mu.yieldUntil = g.opts.Patience.Running() + g.opts.Timeouts.Heartbeat/yieldDivisor
	}
	return granted
}

// compareCandidates returns a negative number if the sender of a should lead rather than that of b.
func compareCandidates(group uint32, a, b *raft.RequestPreVoteRequest) int {
	return cmp.Or(
		cmp.Compare(b.LastLogTerm, a.LastLogTerm),
		cmp.Compare(b.LastLogIndex, a.LastLogIndex),
		compareRanks(group, raft.ServerID(a.ID), raft.ServerID(b.ID)),
	)
}

// compareRanks orders the voters of a group. The order differs between groups, so that the shards of a lost node spread.
func compareRanks(group uint32, a, b raft.ServerID) int {
	hash := func(id raft.ServerID) []byte {
		sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", group, id))
		return sum[:]
	}
	return bytes.Compare(hash(a), hash(b))
}

// rankWithout returns the number of voters that rank before this replica, apart from the given one.
func (g *Group) rankWithout(lost raft.ServerID) (rank int) {
	for _, s := range g.latestConfiguration().Servers {
		if s.Suffrage == raft.Voter && s.ID != lost && compareRanks(g.opts.Group, s.ID, g.opts.ID) < 0 {
			rank++
		}
	}
	return rank
}
