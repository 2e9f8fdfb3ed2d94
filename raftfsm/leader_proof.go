package raftfsm

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/reads"
)

// ErrUnproven means that the leader could not confirm its leadership within Timeouts.Proof.
var ErrUnproven = errors.New("the shard's leader cannot reach a quorum")

// confirmer tracks the time up to which this replica's leadership is confirmed, for linearizable reads (Raft's read
// index).
//
// A voter that acknowledges a message of term T is still in term T, so it had not voted for a later leader when the
// message was sent. If a quorum has acknowledged messages sent at time t or later, every write acknowledged before t
// was committed by this leader or its predecessors. A read that arrived by t may then be served from this replica's
// state.
//
// A follower may have acknowledged a write that this replica has released and not yet applied. The confirmed time therefore does
// not pass readServer.horizon (rule W2 of package reads).
//
// Raft's VerifyLeader is not sufficient: it also counts responses from learners, and responses to messages sent before
// the call.
//
// The cached set of voters is invalidated after every acknowledgement, before Raft sees it. The cache is therefore at
// most one configuration change behind, because the next change requires the previous one to commit, which takes an
// acknowledgement unless this replica is the only voter. That is safe because the quorums of consecutive configurations
// overlap.
type confirmer struct {
	self raft.ServerID
	now  func() time.Duration
	// leadingTerm is Group.leadingTerm.
	leadingTerm func() (term uint64, ok bool)
	// servingTerm is Group.servingTerm.
	servingTerm func() (term uint64, ok bool)
	followers   *followerSet
	stalls      *stallDetector // nil without Options.Link
	// retryDelay is how long a voter is not probed after a failed probe.
	retryDelay time.Duration

	term          atomic.Uint64 // the term of mu.heartbeat, for a check without the lock
	soleVoterTerm atomic.Uint64 // the term in which this replica is known to be the only voter, or 0
	mu            struct {
		lock.Mutex[confirmerLock]
		term        uint64                     // the term to which heartbeat belongs
		heartbeat   *raft.AppendEntriesRequest // template for probes; nil until Raft sends a message in this term
		voters      []otherVoter               // excluding this replica
		selfVotes   bool                       // this replica is a voter
		votersValid bool                       // voters and selfVotes are up to date
		waiters     []waiter
		closed      bool
	}
	goroutines sync.WaitGroup
}

func newConfirmer(g *Group) *confirmer {
	return &confirmer{
		self:        g.opts.ID,
		now:         g.opts.Uptime,
		leadingTerm: g.leadingTerm,
		servingTerm: g.servingTerm,
		retryDelay:  probeRetryDelay,
		followers:   g.followers,
	}
}

// otherVoter is a voter other than this replica.
type otherVoter struct {
	raft.Server
	follower *follower
}

// probeState is the state of the heartbeats that the confirmer sends to one follower during one term.
type probeState struct {
	term     uint64
	inFlight bool
	again    bool          // another probe must follow the one in flight
	sentAt   time.Duration // of the probe in flight
	retryAt  time.Duration // no probe is sent before this time
}

// waiter is a pending call of Prove. It completes once leadership is confirmed up to the time after.
type waiter struct {
	after       time.Duration
	forBegun    bool // it is a call of AwaitReleased
	endsAtStall bool // on a stalled replica, it does not wait for released entries (rule B2)
	createdAt   time.Duration
	done        func(error)
}

const (
	// maxWaiters limits the pending calls of Prove. Each event loop has only a few.
	maxWaiters = 10_000
	// probeRetryDelay keeps an unreachable voter from being dialed for every read. Raft's own heartbeats continue.
	probeRetryDelay = 50 * time.Millisecond
)

// noteSend records that Raft is about to send q. The first message of a term resets the state and becomes the template
// for probes.
func (p *confirmer) noteSend(q *raft.AppendEntriesRequest) {
	if p.term.Load() == q.Term {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if q.Term < p.mu.term {
		return
	}
	p.beginTermLocked(q.Term)
	p.mu.heartbeat = &raft.AppendEntriesRequest{RPCHeader: q.RPCHeader, Term: q.Term}
	p.term.Store(q.Term)
}

// beginTermLocked discards the state of an earlier term.
func (p *confirmer) beginTermLocked(term uint64) {
	if p.mu.term == term {
		return
	}
	p.mu.term = term
	p.mu.heartbeat = nil
	p.invalidateVotersLocked()
}

// probeStateLocked returns the state of a follower's probes in the current term.
func (p *confirmer) probeStateLocked(f *follower) *probeState {
	if f.probe == nil || f.probe.term != p.mu.term {
		f.probe = &probeState{term: p.mu.term}
	}
	return f.probe
}

// reloadVoters completes the waiters that the latest configuration and acknowledgements satisfy. It is called for each
// acknowledgement before Raft sees it, and after each change of the configuration, which no acknowledgement may follow.
func (p *confirmer) reloadVoters() {
	p.mu.Lock()
	p.invalidateVotersLocked()
	p.unlockAndComplete(p.takeConfirmedLocked(), nil)
}

// noteEcho records that a replica was still in the given term when it got a probe that was sent at the given time.
func (p *confirmer) noteEcho(id raft.ServerID, term uint64, sent time.Duration) {
	if term == p.term.Load() { // the term is the sender's claim
		p.followers.get(id).updateInTerm(term, func(p *progress) { p.lastEchoed = max(p.lastEchoed, sent) })
	}
	p.completeConfirmed()
}

// hasWaiters reports whether a call of Prove is pending.
func (p *confirmer) hasWaiters() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.waiters) > 0
}

// completeConfirmed completes the waiters for which leadership is confirmed.
func (p *confirmer) completeConfirmed() {
	p.mu.Lock()
	p.unlockAndComplete(p.takeConfirmedLocked(), nil)
}

// unlockAndComplete releases the lock, and then calls each waiter's done function with err.
func (p *confirmer) unlockAndComplete(waiters []waiter, err error) {
	p.mu.Unlock()
	for _, w := range waiters {
		w.done(err)
	}
}

// takeConfirmedLocked removes and returns the waiters for which leadership is confirmed.
func (p *confirmer) takeConfirmedLocked() []waiter {
	if len(p.mu.waiters) == 0 {
		return nil
	}
	term, ok := p.servingTerm()
	if !ok {
		return nil
	}
	ready := p.takeWaitersLocked(p.progressLocked(term).satisfies)
	p.watchForStallLocked()
	return ready
}

// watchForStallLocked times the wait for released entries, if a stall would end it.
func (p *confirmer) watchForStallLocked() {
	if p.followers.readServer.awaitsReleased() && slices.ContainsFunc(p.mu.waiters, func(w waiter) bool { return w.endsAtStall }) {
		p.stalls.watch(math.MaxUint64)
	}
}

// confirmation is the state on which waiters depend.
type confirmation struct {
	quorumAt time.Duration // the result of quorumTimeLocked
	horizon  reads.Horizon
	stalled  bool
}

func (c confirmation) until() time.Duration { return min(c.quorumAt, c.horizon.Applied) }

func (c confirmation) satisfies(w waiter) bool {
	if w.endsAtStall && c.stalled {
		c.horizon = reads.NoReleases
	}
	if w.forBegun {
		return w.after <= c.horizon.Begun
	}
	return w.after <= c.until()
}

func (p *confirmer) progressLocked(term uint64) confirmation {
	c := confirmation{p.quorumTimeLocked(term), p.followers.readServer.horizon(term), p.stalls.isStalled()}
	if term == p.mu.term && p.isSoleVoterLocked() && !p.followers.readServer.awaitsReleased() {
		p.soleVoterTerm.Store(term)
	}
	return c
}

func (p *confirmer) isSoleVoterLocked() bool { return p.mu.selfVotes && len(p.mu.voters) == 0 }

// takeWaitersLocked removes and returns the waiters that match.
func (p *confirmer) takeWaitersLocked(match func(waiter) bool) (taken []waiter) {
	p.mu.waiters = slices.DeleteFunc(p.mu.waiters, func(w waiter) bool {
		if !match(w) {
			return false
		}
		taken = append(taken, w)
		return true
	})
	return taken
}

// quorumTimeLocked returns the latest time t such that a quorum has acknowledged messages sent in the given term at
// or after t, or unconfirmed if there is no such time.
func (p *confirmer) quorumTimeLocked(term uint64) time.Duration {
	if term < p.mu.term {
		return unconfirmed
	}
	p.beginTermLocked(term)
	p.refreshVotersLocked()
	if p.isSoleVoterLocked() {
		return p.now()
	}
	var room [9]time.Duration
	sent := room[:0]
	if p.mu.selfVotes {
		sent = append(sent, math.MaxInt64)
	}
	for _, v := range p.mu.voters {
		progress := v.follower.progressIn(term)
		sent = append(sent, max(progress.lastAckedSend, progress.lastEchoed))
	}
	if len(sent) == 0 {
		return unconfirmed
	}
	slices.Sort(sent)
	return sent[(len(sent)-1)/2]
}

// refreshVotersLocked reloads the cached voters from the configuration if they were invalidated.
func (p *confirmer) refreshVotersLocked() {
	if p.mu.votersValid {
		return
	}
	p.mu.selfVotes, p.mu.voters = false, p.mu.voters[:0]
	for _, s := range p.followers.leader.latestConfiguration().Servers {
		switch {
		case s.Suffrage != raft.Voter:
		case s.ID == p.self:
			p.mu.selfVotes = true
		default:
			p.mu.voters = append(p.mu.voters, otherVoter{s, p.followers.get(s.ID)})
		}
	}
	p.mu.votersValid = true
}

// invalidateVotersLocked marks the cached voters as stale.
func (p *confirmer) invalidateVotersLocked() {
	p.mu.votersValid = false
	p.soleVoterTerm.Store(0)
}

// confirmedUntil implements Group.Proven.
func (p *confirmer) confirmedUntil() time.Duration {
	term, ok := p.servingTerm()
	if !ok {
		return unconfirmed
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.progressLocked(term).until()
}

// await completes w now or later.
func (p *confirmer) await(w waiter) {
	p.mu.Lock()
	err, known := p.confirmLocked(w)
	p.mu.Unlock()
	if known {
		w.done(err)
	}
}

// confirmLocked returns the result of a confirmation if it is already known. Otherwise it registers the waiter,
// sends probes and returns false.
func (p *confirmer) confirmLocked(w waiter) (err error, known bool) {
	if p.mu.closed {
		return ErrClosed, true
	}
	// Check under the lock, so that no waiter is added after leadershipMayHaveChanged has failed the others.
	term, ok := p.leadingTerm()
	if !ok {
		return ErrNotLeader, true
	}
	if t, ok := p.servingTerm(); ok && p.progressLocked(t).satisfies(w) {
		return nil, true
	}
	if len(p.mu.waiters) >= maxWaiters {
		return ErrBusy, true
	}
	w.createdAt = p.now()
	p.mu.waiters = append(p.mu.waiters, w)
	p.watchForStallLocked()
	p.probeVotersLocked(term, false)
	return nil, false
}

// probeVotersLocked probes enough voters for a quorum, on their streams if possible. If all is set, it sends a heartbeat
// to every voter. It prefers voters that have not failed recently. A voter with a heartbeat in flight gets another when
// that one returns.
func (p *confirmer) probeVotersLocked(term uint64, all bool) {
	if p.mu.heartbeat == nil || p.mu.term != term {
		return // Raft is about to send its first messages of the term
	}
	p.refreshVotersLocked()
	need := len(p.mu.voters)
	if !all {
		if need = (len(p.mu.voters) + 2) / 2; p.mu.selfVotes {
			need = (len(p.mu.voters) + 1) / 2
		}
	}
	now := p.now()
	slices.SortStableFunc(p.mu.voters, func(a, b otherVoter) int {
		return cmp.Compare(p.probeStateLocked(a.follower).retryAt, p.probeStateLocked(b.follower).retryAt)
	})
	if !all && p.probeLinksLocked(term, need, now) {
		return
	}
	for _, v := range p.mu.voters {
		if need == 0 {
			return
		}
		state := p.probeStateLocked(v.follower)
		switch {
		case state.inFlight:
			state.again = true
			if state.sentAt > now-slowProbeThreshold { // an older probe may never be answered
				need--
			}
		case now >= state.retryAt:
			p.startProbeLocked(v.follower, v.Address)
			need--
		}
	}
}

// probeLinksLocked probes voters on their streams, and reports whether the needed number of echoes can be expected. While
// released entries are unapplied it probes all, because their echoes may end the wait for those.
func (p *confirmer) probeLinksLocked(term uint64, need int, now time.Duration) bool {
	links := p.followers.readServer
	for _, v := range p.mu.voters {
		if need <= 0 && !links.awaitsReleased() {
			break
		}
		if links.probe(v.ID, term, now) {
			need--
		}
	}
	return need <= 0
}

// startProbeLocked sends a heartbeat to a follower in the background.
func (p *confirmer) startProbeLocked(f *follower, to raft.ServerAddress) {
	state, q := p.probeStateLocked(f), p.mu.heartbeat
	state.inFlight, state.sentAt = true, p.now()
	p.goroutines.Go(func() { p.probe(f, to, state, q) })
}

// sendHeartbeat probes one replica, unless a probe is in flight or one failed recently.
func (p *confirmer) sendHeartbeat(to raft.Server, term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.closed || p.mu.heartbeat == nil || p.mu.term != term {
		return
	}
	f := p.followers.get(to.ID)
	if state := p.probeStateLocked(f); !state.inFlight && p.now() >= state.retryAt {
		p.startProbeLocked(f, to.Address)
	}
}

// slowProbeThreshold is how long a confirmation waits for the chosen voters before other voters are probed too.
const slowProbeThreshold = 20 * time.Millisecond

// probeAllOlderThan probes all voters if a waiter has at least the given age.
func (p *confirmer) probeAllOlderThan(age time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.waiters) == 0 || p.mu.waiters[0].createdAt > p.now()-age {
		return
	}
	if term, ok := p.leadingTerm(); ok {
		p.probeVotersLocked(term, true)
	}
}

// probe sends a heartbeat to one replica, and repeats it for as long as further probes are requested.
func (p *confirmer) probe(f *follower, to raft.ServerAddress, state *probeState, q *raft.AppendEntriesRequest) {
	for {
		err := f.roundTrip(pathProbe, to, q, new(raft.AppendEntriesResponse))
		if !p.finishProbe(state, err) {
			return
		}
	}
}

// finishProbe records the end of a probe and reports whether to send another. After an error it backs off from this
// replica and probes all other voters.
func (p *confirmer) finishProbe(state *probeState, err error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		state.retryAt = p.now() + p.retryDelay
		p.probeVotersLocked(state.term, true)
	}
	again := state.again && err == nil && p.mu.term == state.term && !p.mu.closed && len(p.mu.waiters) > 0
	state.again, state.inFlight = false, again
	if again {
		state.sentAt = p.now()
	}
	return again
}

// leadershipMayHaveChanged fails all waiters with ErrNotLeader if this replica does not lead.
func (p *confirmer) leadershipMayHaveChanged() {
	p.mu.Lock()
	_, leads := p.leadingTerm()
	p.unlockAndComplete(p.takeWaitersLocked(func(waiter) bool { return !leads }), ErrNotLeader)
}

// expire fails the waiters registered at or before the given time with ErrUnproven.
func (p *confirmer) expire(since time.Duration) {
	p.mu.Lock()
	p.unlockAndComplete(p.takeWaitersLocked(func(w waiter) bool { return w.createdAt <= since }), ErrUnproven)
}

// close fails all current and future waiters with ErrClosed.
func (p *confirmer) close() {
	p.mu.Lock()
	p.mu.closed = true
	p.unlockAndComplete(p.takeWaitersLocked(func(waiter) bool { return true }), ErrClosed)
}
