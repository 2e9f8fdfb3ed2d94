package raftfsm

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/raftfsm/condition"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/raftfsm/reads"
)

const (
	// readTickInterval is how often a follower with readers renews its lease, reports usage and checks for timeouts.
	readTickInterval = 40 * time.Millisecond
	// readerIdleTimeout is how long a follower keeps doing so after its last read.
	readerIdleTimeout = 5 * time.Second
	// The delay between attempts to open a stream doubles from minRedialDelay to maxRedialDelay. Each is shortened at
	// random by up to half, because the streams of all shards to a node fail together.
	minRedialDelay, maxRedialDelay = 50 * time.Millisecond, 2 * time.Second
)

// readClient is a follower's end of the stream to its leader. On a nil readClient, admit and ask refuse all reads.
type readClient struct {
	group       *Group
	leaseLength time.Duration
	newLeader   chan struct{} // makes run check for another leader
	firstRead   chan struct{} // makes maintain start its ticks

	linked      atomic.Bool  // mu.stream is set; written under mu
	active      atomic.Bool  // the follower has had readers within readerIdleTimeout; written under mu
	clockOffset atomic.Int64 // reads.Follower.ClockOffset
	clockUntil  atomic.Int64 // the uptime until which clockOffset is used

	resubscribeAt  atomic.Int64  // the uptime from which RequestReleases sends another message
	highestApplied atomic.Uint64 // unlike the applied index, it does not fall when a damaged replica returns to its checkpoint

	mu struct {
		lock.Mutex[readClientLock]
		stream   stream // the zero value while there is none
		state    reads.Follower
		lastRead time.Duration
	}
}

func newReadClient(g *Group) *readClient {
	return &readClient{group: g, leaseLength: g.followerLeaseLength(), newLeader: make(chan struct{}, 1), firstRead: make(chan struct{}, 1)}
}

// isLinked reports whether the follower has a stream to its leader. c may be nil.
func (c *readClient) isLinked() bool { return c != nil && c.linked.Load() }

// needsKeys reports whether the keys of new entries are worth tracking.
func (c *readClient) needsKeys() bool { return c.leaseLength > 0 && c.active.Load() }

// now reads the clocks. The lease clock takes a system call, and is read only if leases are on.
func (c *readClient) now() reads.Time {
	t := reads.Time{Uptime: c.group.Uptime()}
	if c.leaseLength > 0 {
		t.Lease = c.group.opts.LeaseClock()
	}
	return t
}

// admit implements Group.AdmitRead on a follower.
func (c *readClient) admit(arrived *time.Duration, e *reads.Evidence, keys reads.Keys) reads.Verdict {
	if !c.isLinked() {
		return reads.Refused
	}
	g := c.group
	i := g.running.Load()
	unaffected := func() bool { return !i.summary.Affects(keys, g.opts.Engine.AppliedIndex()) }
	switch {
	case i.context.Err() != nil: // the store may be replaced
		return reads.Refused
	case *arrived <= e.Indexed.At && i.summary.Reached(e.Indexed.Index, g.opts.Engine.AppliedIndex()):
		if keys.Write && !e.Indexed.CoversWrites {
			return reads.Refused
		}
		return reads.Indexed
	case !keys.Write && *arrived <= e.FollowerLeaseAt && unaffected():
		return reads.Leased
	case !g.electionCondition().MayReadAsFollower():
		return reads.Refused
	case e.HasPartial(*arrived) && e.Partial.Index != 0 && i.summary.MayBypass(e.Partial, keys, g.opts.Engine.AppliedIndex()):
		return reads.Bypassed
	}
	now := c.now()
	c.mu.Lock()
	c.mu.lastRead = now.Uptime
	leased, mayAsk := c.mu.state.HoldsLease(now.Lease, &i.summary), c.mu.state.MayAsk(now.Uptime)
	if keys.Write {
		leased, mayAsk = false, c.mu.state.MayAskForWrites(now.Uptime)
	}
	c.mu.Unlock()
	if leased {
		if *arrived, e.FollowerLeaseAt = min(*arrived, now.Uptime), now.Uptime; unaffected() {
			return reads.Leased
		}
	}
	if mayAsk {
		return reads.Wait
	}
	return reads.Refused
}

// ask implements Group.ProveReadsEarly on a follower.
func (c *readClient) ask(done func(reads.Proof, bool)) {
	if c == nil || !c.tryAsk(done) {
		done(reads.Proof{}, false)
	}
}

func (c *readClient) tryAsk(done func(reads.Proof, bool)) bool {
	votes := c.votes(c.group.electionCondition())
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if !c.linked.Load() || !c.mu.state.MayAsk(now.Uptime) {
		return false
	}
	if c.mu.lastRead = now.Uptime; !c.active.Load() {
		c.setActiveLocked(true)
		wakeUp(c.firstRead)
	}
	c.mu.stream.send(c.mu.state.Ask(now, c.term(), votes, done))
	return true
}

// term returns the replica's stored term. The replica has cast no vote in a later one.
func (c *readClient) term() uint64 { return c.group.sentry.fence.term.Load() }

func (c *readClient) votes(s condition.Set) bool { return s.MayVoteInMajority() && c.group.Votes() }

func (c *readClient) setActiveLocked(on bool) {
	c.active.Store(on)
	c.group.opts.Link.Host.CollectUsage(on)
}

// leaderMayHaveChanged makes the client check whether its stream leads to the current leader. c may be nil.
func (c *readClient) leaderMayHaveChanged() {
	if c != nil {
		wakeUp(c.newLeader)
	}
}

// run keeps a stream to the current leader until the group closes.
func (c *readClient) run() {
	g := c.group
	var following *observedLeader
	stop := func() {}
	for {
		leader := g.sentry.lastLeader.Load()
		if leader != nil && leader.term < c.term() {
			leader = nil
		}
		if leader != following {
			if stop(); leader != nil {
				stop = c.startFollowing(leader)
			}
			following = leader
		}
		select {
		case <-c.newLeader:
		case <-g.closing:
			stop()
			return
		}
	}
}

// startFollowing keeps a stream to one leader until stop is called.
func (c *readClient) startFollowing(leader *observedLeader) (stop func()) {
	ctx, cancel := context.WithCancel(c.group.context)
	var following sync.WaitGroup
	following.Go(func() {
		for delay := minRedialDelay; ctx.Err() == nil && leader.term >= c.term(); delay = backoff.Next(delay, minRedialDelay, maxRedialDelay) {
			opened := c.group.Uptime()
			if err := c.follow(ctx, leader); errors.Is(err, peer.ErrUnknownService) { // the leader runs 0.14.0, and gets all reads
				return
			} else if err == nil && c.group.Uptime()-opened > maxRedialDelay {
				delay = minRedialDelay
			}
			select {
			case <-time.After(delay - time.Duration(c.group.opts.Random()%uint64(delay/2))):
			case <-ctx.Done():
			}
		}
	})
	return func() {
		cancel()
		following.Wait()
	}
}

// follow opens a stream to a leader, and uses it until it ends or ctx does.
func (c *readClient) follow(ctx context.Context, leader *observedLeader) error {
	g, o := c.group, c.group.opts.Link
	var appender *streamAppender
	greeting := append(varint.Append(nil, leader.term), g.opts.ID...)
	s, err := o.Hub.Open(ctx, string(leader.id), string(leader.address), o.Service, greeting, func(s *link.Stream) link.Receiver {
		appender = newStreamAppender(g.sentry, stream{s}, leader)
		return func(message []byte) {
			if len(message) > 0 && message[0] == kindRequest {
				appender.receive(message)
			} else if m, ok := reads.ParseMessage(message); ok {
				c.handle(stream{s}, leader.term, m)
			} else {
				s.Close()
			}
		}
	})
	if err != nil {
		return err
	}
	defer s.Wait()
	g.goroutines.Go(appender.run) // it may wait for a stalled disk, which must not delay the next stream
	c.maintain(ctx, stream{s}, leader.term)
	return nil
}

// maintain lets reads use a stream until it ends or ctx does, and then closes it.
func (c *readClient) maintain(ctx context.Context, s stream, term uint64) {
	c.mu.Lock()
	c.mu.stream, c.mu.state = s, reads.Follower{Term: term, LeaseLength: c.leaseLength}
	c.linked.Store(true)
	c.resubscribeAt.Store(0)
	c.mu.Unlock()
	defer c.unlink()
	c.advance() // a commit index may have arrived already
	ticker := time.NewTicker(readTickInterval)
	defer ticker.Stop()
	for {
		select {
		case <-c.firstRead:
			ticker.Reset(min(readTickInterval, c.group.opts.Timeouts.Heartbeat/10))
		case <-ticker.C:
			if !c.tick(s) {
				ticker.Stop()
			}
		case <-s.Done():
			return
		case <-ctx.Done():
			return
		}
	}
}

// unlink returns the lease, closes the stream and fails its requests.
func (c *readClient) unlink() {
	c.mu.Lock()
	c.returnLeaseLocked()
	c.mu.stream.Close()
	c.mu.stream = stream{}
	c.linked.Store(false)
	c.setActiveLocked(false)
	results := c.mu.state.Abandon()
	c.mu.Unlock()
	deliverResults(results)
	c.group.watch.noteDisconnect()
}

func (c *readClient) returnLeaseLocked() {
	if c.mu.state.ReturnLease() {
		c.mu.stream.send(reads.Message{Kind: reads.Return})
	}
}

func deliverResults(results []reads.Result) {
	for _, r := range results {
		r.Done(r.Proof, r.OK)
	}
}

// tick does the periodic work of a follower with readers, and reports whether it still has any.
func (c *readClient) tick(s stream) (active bool) {
	g := c.group
	c.advance()
	usage, flags := g.opts.Link.Host.TakeUsage(), g.electionCondition()
	votes := c.votes(flags)
	c.mu.Lock()
	defer c.mu.Unlock()
	state, now := &c.mu.state, c.now()
	active = c.active.Load() && (now.Uptime-c.mu.lastRead < readerIdleTimeout || !state.IsIdle())
	switch {
	case state.Unanswered(now.Uptime) > g.opts.Timeouts.Heartbeat, state.Term < c.term():
		c.returnLeaseLocked()
		s.Close()
	case !active, now.Uptime-c.mu.lastRead >= readerIdleTimeout, !flags.MayReadAsFollower(), !state.MayAsk(now.Uptime):
		c.returnLeaseLocked()
	case state.NeedsRenewal(now, votes):
		s.send(state.Ask(now, c.term(), votes, nil))
	}
	if usage != nil {
		s.sendIfIdle(reads.Message{Kind: reads.Usage, Data: usage})
	}
	c.setActiveLocked(active)
	return active
}

// handle processes a message from the leader of the given term.
func (c *readClient) handle(s stream, term uint64, m reads.Message) {
	switch m.Kind {
	case reads.Probe:
		p := c.progress()
		s.send(reads.Message{Kind: reads.Echo, ID: m.ID, Term: c.term(), Index: p.Applied, Commit: p.Begun})
	case reads.Release:
		c.handleRelease(reads.Position{Index: m.Commit, Term: term})
	case reads.Uses:
		c.group.readServer.queueUsage(m)
	case reads.Recall:
		c.mu.Lock()
		c.returnLeaseLocked()
		c.mu.Unlock()
	case reads.Reply:
		c.mu.Lock()
		if c.mu.state.Receive(m, c.now()); m.Index != 0 && c.mu.stream == s {
			c.clockOffset.Store(int64(c.mu.state.ClockOffset()))
			c.clockUntil.Store(int64(c.group.Uptime() + readerIdleTimeout + c.leaseLength))
		}
		c.mu.Unlock()
		fallthrough
	case reads.Commit:
		c.group.running.Load().summary.NoteCommit(reads.Position{Index: m.Commit, Term: term})
		c.advance()
	}
}

// advance passes a new commit index to Raft, and completes the requests whose index is applied.
func (c *readClient) advance() {
	if !c.linked.Load() {
		return
	}
	g := c.group
	i := g.running.Load()
	if m := c.commitMessage(); m != nil {
		g.sentry.inbox.addCommit(m)
	}
	if !c.active.Load() {
		return
	}
	var buffer [4]reads.Result
	c.mu.Lock()
	results := c.mu.state.Finish(buffer[:0], g.Uptime(), &i.summary, g.opts.Engine.AppliedIndex())
	g.stalls.watch(c.mu.state.AwaitedIndex())
	c.mu.Unlock()
	deliverResults(results)
}

// commitMessage returns the message with which the leader would have sent the commit index that follows from the stream.
// It returns nil if Raft knows that index, is being given commits in steps, or would take the message for
// a sign of life of a lost leader.
func (c *readClient) commitMessage() *raft.AppendEntriesRequest {
	s, i := c.group.sentry, c.group.running.Load()
	commit, last := i.summary.Committed()
	leader := s.lastLeader.Load()
	if commit <= i.raft.CommitIndex() || leader.term != last.Term || c.term() != last.Term || i.context.Err() != nil ||
		c.group.damage.isHalted() || s.backlog.holdingBack.Load() || c.group.hasLostLeader() {
		return nil
	}
	return &raft.AppendEntriesRequest{RPCHeader: leader.header, Term: last.Term, PrevLogEntry: last.Index, PrevLogTerm: last.Term, LeaderCommitIndex: commit}
}
