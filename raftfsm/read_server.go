package raftfsm

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/raftfsm/reads"
)

const (
	// commitNoticeDelay is how long after the last commit a follower is sent its index, if none of its reads depends on it.
	commitNoticeDelay = 10 * time.Millisecond
	// maxQueuedUsage limits the usage reports that wait to be applied. Further ones are dropped.
	maxQueuedUsage = 8
)

// readServer is the leader's end of the streams from its followers.
type readServer struct {
	group   *Group
	leases  bool
	usage   chan reads.Message // of the kinds Usage and Uses
	notice  *time.Timer        // fires when the commit index is due for all followers
	lastID  atomic.Uint64      // of streams
	changes atomic.Int32       // configuration changes in progress

	subscribedUntil atomic.Int64 // the uptime until which a follower wants releases
	hasReleased     atomic.Bool  // mu.releases has unapplied entries; written under mu

	mu struct {
		lock.Mutex[readServerLock]
		followers []*linkedFollower // at most one for each replica
		grants    reads.Grants
		releases  reads.Releases
		progress  broadcast // a lease is returned, or entries are acknowledged
	}
}

// linkedFollower is the leader's state for one stream.
type linkedFollower struct {
	streamRequests
	linkID uint64
	id     raft.ServerID
	term   uint64

	// These fields are guarded by readServer.mu.
	readersUntil    time.Duration // uptime until which the follower counts as having readers
	subscribedUntil time.Duration // likewise for wanting releases
	nearbyUntil     time.Duration // likewise for being nearby
	leasedUntil     time.Duration // the approximate uptime at which its lease ends
	readIndex       uint64        // the highest that it was sent
	commit          uint64        // the highest that it was sent
	probes          int           // unanswered ones
	silentSince     time.Duration // since when a probe has been outstanding without any echo
}

func newReadServer(g *Group) *readServer {
	s := &readServer{group: g, leases: g.followerLeaseLength() > 0, usage: make(chan reads.Message, maxQueuedUsage), notice: time.NewTimer(never)}
	s.notice.Stop()
	s.mu.grants.Length = g.followerLeaseLength()
	return s
}

// run serves the followers' streams until the group closes.
func (s *readServer) run() {
	g, o := s.group, s.group.opts.Link
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	defer o.Hub.Listen(o.Service, func(on *link.Stream, greeting []byte) link.Receiver {
		f := s.register(stream{on}, greeting)
		goroutines.Go(func() { s.awaitEnd(f) })
		return func(message []byte) { s.receive(f, message) }
	})()
	goroutines.Go(func() { // ApplyUsage may wait for a long entry or the disk
		for {
			select {
			case m := <-s.usage:
				s.applyUsage(m)
			case <-g.closing:
				return
			}
		}
	})
	for {
		select {
		case <-s.notice.C:
			s.announceCommit(true)
		case <-g.closing:
			return
		}
	}
}

// queueUsage has a report applied in the background, unless too many are waiting.
func (s *readServer) queueUsage(m reads.Message) {
	select {
	case s.usage <- m:
	default:
	}
}

func (s *readServer) applyUsage(m reads.Message) {
	switch host := s.group.opts.Link.Host; {
	case m.Kind == reads.Uses:
		host.ApplySharedUses(m.Data)
	case s.group.CanRead():
		host.ApplyUsage(m.Data)
	}
}

// ShareUses sends a report of at most reads.MaxData bytes to the followers, for reads.Host.ApplySharedUses. It does not block.
func (g *Group) ShareUses(report []byte) {
	s := g.readServer
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.mu.followers {
		f.stream.sendIfIdle(reads.Message{Kind: reads.Uses, Data: report})
	}
}

// register adds a stream, and closes the follower's previous one and those of earlier terms.
func (s *readServer) register(on stream, greeting []byte) *linkedFollower {
	f := &linkedFollower{streamRequests: streamRequests{stream: on}, linkID: s.lastID.Add(1)}
	d := varint.Decoder{Rest: greeting}
	f.term = d.Uvarint()
	f.id = raft.ServerID(d.Rest) // empty after a failure; no replica has that ID
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.followers = append(slices.DeleteFunc(s.mu.followers, func(old *linkedFollower) bool {
		obsolete := old.id == f.id || old.term < f.term
		if obsolete {
			old.stream.Close()
		}
		return obsolete
	}), f)
	return f
}

// awaitEnd removes a stream once it has ended. A lease outlives its stream, since the holder may not know of the failure.
func (s *readServer) awaitEnd(f *linkedFollower) {
	defer context.AfterFunc(s.group.context, f.stream.Close)()
	f.stream.Wait()
	s.mu.Lock()
	s.mu.followers = slices.DeleteFunc(s.mu.followers, func(other *linkedFollower) bool { return other == f })
	s.mu.Unlock()
	f.end()
	s.group.confirmer.probeAllOlderThan(0) // a confirmation may depend on a probe that was lost with the stream
}

// requestsTo returns the requests on a follower's stream, or nil if it has none. s may be nil.
func (s *readServer) requestsTo(id raft.ServerID) *streamRequests {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.findLocked(id); f != nil {
		return &f.streamRequests
	}
	return nil
}

func (s *readServer) findLocked(id raft.ServerID) *linkedFollower {
	for _, f := range s.mu.followers {
		if f.id == id {
			return f
		}
	}
	return nil
}

// receive handles a follower's message on the link's reader.
func (s *readServer) receive(f *linkedFollower, message []byte) {
	if len(message) > 0 && message[0] == kindResponse {
		f.streamRequests.receive(message)
	} else if m, ok := reads.ParseMessage(message); ok {
		s.handle(f, m)
	} else {
		f.stream.Close()
	}
}

func (s *readServer) handle(f *linkedFollower, m reads.Message) {
	switch m.Kind {
	case reads.Request:
		s.handleRequest(f, m)
	case reads.Return:
		s.mu.Lock()
		s.mu.grants.Return(f.linkID)
		s.mu.progress.notify()
		s.mu.Unlock()
	case reads.Subscribe:
		s.subscribe(f)
	case reads.Usage:
		s.queueUsage(m)
	case reads.Echo:
		now := s.group.Uptime()
		s.mu.Lock()
		f.probes, f.silentSince = max(f.probes-1, 0), now
		if now-time.Duration(m.ID) < s.group.opts.Timeouts.Nearby {
			f.nearbyUntil = now + nearbyLength
		}
		s.mu.releases.NoteEcho(f.linkID, time.Duration(m.ID), reads.Progress{Applied: m.Index, Begun: m.Commit})
		s.mu.Unlock()
		if m.Term == f.term {
			s.group.confirmer.noteEcho(f.id, f.term, time.Duration(m.ID))
		} else {
			s.group.confirmer.probeAllOlderThan(0)
		}
	}
}

// leaderState returns the replica's present state. sender is the follower whose message it handles, or "".
func (s *readServer) leaderState(sender raft.ServerID) reads.Leader {
	g := s.group
	l := reads.Leader{Changing: s.changes.Load() > 0, UsesLeases: g.lease != nil, HoldsLease: g.HoldsLease()}
	for _, server := range g.latestConfiguration().Servers {
		votes := server.Suffrage == raft.Voter
		if votes {
			l.Voters++
		}
		switch server.ID {
		case g.opts.ID:
			l.Votes = votes
		case sender:
			l.SenderKnown, l.SenderVotes = true, votes
		}
	}
	l.Term, l.Serving = g.servingTerm()
	return l
}

// handleRequest answers a request for a read index, at once or after a confirmation.
func (s *readServer) handleRequest(f *linkedFollower, m reads.Message) {
	g := s.group
	i := g.running.Load()
	l := s.leaderState(f.id)
	l.Serving = l.Serving && l.Term == f.term && g.running.Load() == i && !g.opts.Link.Host.NeedsAllReads()
	refusal := reads.Message{Kind: reads.Reply, ID: m.ID}
	switch l.Decide(m) {
	case reads.Refused:
		f.stream.send(refusal)
	case reads.Wait:
		// The read index includes the released entries, so the reply need not wait for them.
		g.confirmer.await(waiter{after: g.Uptime(), endsAtStall: true, done: func(err error) {
			if err != nil {
				f.stream.send(refusal)
			} else {
				s.reply(i, f, refusal.ID, false) // a grant could overtake a Return
			}
		}})
	default:
		s.reply(i, f, m.ID, s.leases && m.Flags&reads.WantsLease != 0)
	}
}

// reply sends a read index, and possibly a lease. It sends a refusal if the stream's term has ended.
func (s *readServer) reply(i *instance, f *linkedFollower, id uint64, withLease bool) {
	g := s.group
	m := reads.Message{Kind: reads.Reply, ID: id, Clock: g.Now() - g.clock.skippedMillis()}
	if !g.opts.Link.Host.NeedsAllWrites() { // before the index, which then includes the fills of the cache leases that have ended
		m.Flags = reads.CoversWrites
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	m.Index = max(i.raft.CommitIndex(), s.mu.releases.Last(f.term))
	m.Commit = min(m.Index, s.commitIndex()) // under the lock, so that announceCommit sends any remainder
	if withLease {
		m.Lease, m.Floor = s.grantLocked(f)
	}
	if term, leads := g.electedTerm(); !leads || term != f.term { // after the grant, whose promise must precede any vote
		f.stream.send(reads.Message{Kind: reads.Reply, ID: id})
		return
	}
	now := g.Uptime()
	if !f.needsEntries(now) {
		g.followers.get(f.id).reviewPause()
	}
	f.readersUntil, f.leasedUntil = now+max(expediteDuration, m.Lease), max(f.leasedUntil, now+m.Lease)
	f.readIndex, f.commit = max(f.readIndex, m.Index), max(f.commit, m.Commit)
	f.stream.send(m)
}

// commitIndex returns the commit index that may be sent on a stream.
func (s *readServer) commitIndex() uint64 { return s.group.announceable(s.group.raft().CommitIndex()) }

// announceCommit sends the commit index to the followers whose reads may depend on it, or to all. The others get it with the
// next entries, or after commitNoticeDelay.
func (s *readServer) announceCommit(toAll bool) {
	g := s.group
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.followers) == 0 {
		return
	}
	commit, now := s.commitIndex(), g.Uptime()
	term, leads := g.electedTerm()
	for _, f := range s.mu.followers {
		switch {
		case !leads || f.term != term || f.commit >= commit:
		case toAll || f.commit < f.readIndex || now < f.leasedUntil:
			f.commit = commit
			f.stream.send(reads.Message{Kind: reads.Commit, Commit: commit})
		default:
			s.notice.Reset(commitNoticeDelay)
		}
	}
}

// hasReaders reports whether a follower answers reads or writes, so that it needs its entries without delay. s may be nil.
func (s *readServer) hasReaders(id raft.ServerID) bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.findLocked(id)
	return f != nil && f.needsEntries(s.group.Uptime())
}

func (f *linkedFollower) needsEntries(now time.Duration) bool {
	return now < f.readersUntil || f.needsReleases(now)
}

// probe asks a follower for its term, and reports whether an echo can be expected. Unlike a heartbeat, such a probe need
// not wait for the previous one. s may be nil.
func (s *readServer) probe(id raft.ServerID, term uint64, now time.Duration) bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.findLocked(id)
	if f == nil || f.term != term || f.probes >= maxWaiters {
		return false
	}
	if f.probes++; f.probes == 1 {
		f.silentSince = now
	}
	f.stream.send(reads.Message{Kind: reads.Probe, ID: uint64(now)})
	return now-f.silentSince < slowProbeThreshold
}
