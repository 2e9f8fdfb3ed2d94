package raftfsm

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm/reads"
)

// A follower whose clients write asks its leader for releases, and applies an entry as soon as both have synced it. It can then
// answer the client one round trip before the leader's reply would arrive. Package reads has the rules, W1 to W4.
//
// A nearby follower gets no releases. They would save it little time, and cost a quarter of a write's CPU time: each takes a message
// and a pass through the follower's Raft, and the follower could not be spare.

const (
	// subscriptionLength is how long a leader releases entries after a follower has asked for that.
	subscriptionLength = time.Second
	// subscriptionInterval is the minimum time between two such requests.
	subscriptionInterval = subscriptionLength / 4
	// defaultNearby is above the round trips within a data center, and below those between two.
	defaultNearby = 250 * time.Microsecond
	// nearbyLength is how long a follower counts as nearby after a short round trip. Load lengthens some, but distance all.
	nearbyLength = time.Minute
)

// RequestReleases makes this follower learn of commits without waiting for its leader, for about a second. It is cheap enough for
// every forwarded write.
func (g *Group) RequestReleases() {
	c := g.readClient
	if !c.isLinked() {
		return
	}
	now := g.Uptime()
	if now < time.Duration(c.resubscribeAt.Load()) {
		return
	}
	c.resubscribeAt.Store(int64(now + subscriptionInterval))
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.linked.Load() {
		c.mu.stream.send(reads.Message{Kind: reads.Subscribe})
	}
}

// handleRelease lets Raft apply the released entries that this replica has stored, or stores later in the same term.
func (c *readClient) handleRelease(p reads.Position) {
	if c.group.electionCondition().MayVoteInMajority() { // W3
		c.group.running.Load().summary.NoteRelease(p)
		c.advance()
	}
}

// progress returns how far this process may have got in the log.
func (c *readClient) progress() reads.Progress {
	applied := c.group.opts.Engine.AppliedIndex() // before highestApplied, which follows it
	applied = max(applied, c.highestApplied.Load())
	return reads.Progress{Applied: applied, Begun: max(applied, c.group.storedIndex())}
}

// noteApplied is called after each entry. c may be nil.
func (c *readClient) noteApplied() {
	if c == nil {
		return
	}
	if index := c.group.opts.Engine.AppliedIndex(); index > c.highestApplied.Load() {
		c.highestApplied.Store(index)
	}
}

// subscribe handles a follower's request for releases, and measures its distance.
func (s *readServer) subscribe(f *linkedFollower) {
	if !s.leaderState(f.id).MayRelease() { // the follower would cease to be spare for nothing
		return
	}
	now := s.group.Uptime()
	s.probe(f.id, f.term, now)
	s.mu.Lock()
	defer s.mu.Unlock()
	f.subscribedUntil = now + subscriptionLength
	s.subscribedUntil.Store(int64(f.subscribedUntil))
}

// needsReleases reports whether a follower has subscribed and is distant. The caller holds readServer.mu.
func (f *linkedFollower) needsReleases(now time.Duration) bool {
	return now < f.subscribedUntil && now >= f.nearbyUntil
}

// release is called once entries are durable, and before the next ones are appended. If they have forwarded calls, it releases them to the
// voters that have subscribed, and to those that have readers, whose read indexes now include the entries.
func (s *readServer) release(logs []*raft.Log) {
	g, last := s.group, logs[len(logs)-1]
	now := g.Uptime()
	if now >= time.Duration(s.subscribedUntil.Load()) || last.Type != raft.LogCommand || !slices.ContainsFunc(logs, hasTags) {
		return
	}
	s.mu.Lock()
	isNeeded := slices.ContainsFunc(s.mu.followers, func(f *linkedFollower) bool { return f.needsReleases(now) })
	s.mu.Unlock()
	if !isNeeded {
		return
	}
	if l := s.leaderState(""); l.Term != last.Term || !l.MayRelease() {
		return
	}
	servers := g.latestConfiguration().Servers
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.mu.followers {
		if f.term == last.Term && f.needsEntries(now) && isVoter(servers, f.id) && s.isResponsive(f, now) {
			s.mu.releases.Add(f.linkID, reads.Position{Index: last.Index, Term: last.Term}, now)
			s.hasReleased.Store(true)
			f.stream.send(reads.Message{Kind: reads.Release, Commit: last.Index})
		}
	}
}

func hasTags(l *raft.Log) bool { return l.Type == raft.LogCommand && engine.ExtensionOf(l.Data) != nil }

// isResponsive reports whether a follower has recently acknowledged a message. One that does not echo probes would make the
// leader's reads wait for every entry that is released to it.
func (s *readServer) isResponsive(f *linkedFollower, now time.Duration) bool {
	p := s.group.followers.get(f.id).progressIn(f.term)
	return p.lastAckedSend > now-s.group.opts.Timeouts.Heartbeat
}

// awaitsReleased reports whether this replica may have released entries that it has not applied yet. s may be nil.
func (s *readServer) awaitsReleased() bool { return s != nil && s.hasReleased.Load() }

// horizon is reads.Releases.Horizon for the present state. s may be nil.
func (s *readServer) horizon(term uint64) reads.Horizon {
	if !s.awaitsReleased() {
		return reads.NoReleases
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.releases.Horizon(term, s.group.opts.Engine.AppliedIndex())
}

// forgetApplied drops the releases that have been applied, and completes the confirmations that have waited for them.
func (s *readServer) forgetApplied() {
	if !s.awaitsReleased() {
		return
	}
	g := s.group
	s.mu.Lock()
	s.hasReleased.Store(s.mu.releases.Advance(g.Term(), g.opts.Engine.AppliedIndex()))
	s.mu.Unlock()
	g.confirmer.completeConfirmed()
}

// AheadOfFollowers reports whether this leader has applied every entry that a follower had begun to apply by the given Uptime.
// Prove and AdmitRead wait only for the entries that a follower had finished.
func (g *Group) AheadOfFollowers(at time.Duration) bool {
	return !g.readServer.awaitsReleased() || at <= g.readServer.horizon(g.Term()).Begun
}

// AwaitReleased calls done as Prove does, once AheadOfFollowers is true. It does not confirm the leadership.
func (g *Group) AwaitReleased(at time.Duration, done func(error)) {
	g.confirmer.await(waiter{after: at, forBegun: true, done: done})
}
