package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/reads"
)

// grantLocked grants a follower a lease within the leader's own, and promises not to vote until it ends (L4). The length
// is 0 if there is no grant.
func (s *readServer) grantLocked(f *linkedFollower) (length time.Duration, floor uint64) {
	g := s.group
	own, now := g.lease.current.Load(), g.opts.LeaseClock() // under the lock, so that recallGrants misses no grant
	if own == nil || own.term != f.term {
		return 0, 0
	}
	length, floor = s.mu.grants.Grant(f.linkID, string(f.id), reads.Position{Index: g.LastIndex(), Term: f.term}, now, own.expiresAt)
	g.sentry.promises.extend(f.term, now+length)
	return length, floor
}

// awaitHolders withholds a follower's acknowledgement of q from Raft until every holder of a lease has the entries, or
// its lease has ended (L1). q was sent at the given uptime. If stop is closed first, it returns false, and Raft must not
// see the response. s may be nil.
func (s *readServer) awaitHolders(id raft.ServerID, q *raft.AppendEntriesRequest, sent time.Duration, stop <-chan struct{}) bool {
	if s == nil || !s.leases || isHeartbeat(q) {
		return true
	}
	g, last := s.group, reads.Position{Index: lastIndexOf(q), Term: q.Term}
	s.mu.Lock()
	ack := s.mu.grants.Acknowledge(string(id), last, g.opts.LeaseClock(), g.Uptime()-sent)
	s.mu.progress.notify()
	s.mu.Unlock()
	if len(q.Entries) == 0 { // Raft counts only entries
		return true
	}
	ack.OnQuorum = g.confirmer.isOnQuorum(last.Term, last.Index)
	return s.await(stop, func(now time.Duration) time.Duration { return s.mu.grants.Release(&ack, now) })
}

// recallGrants returns true once no follower holds a lease (L5), and false if the group closes first. The caller has
// revoked or suspended the leader's own lease, which prevents new grants. s may be nil.
func (s *readServer) recallGrants() bool {
	if s == nil || !s.leases {
		return true
	}
	s.mu.Lock()
	for _, f := range s.mu.followers {
		f.stream.send(reads.Message{Kind: reads.Recall})
	}
	s.mu.Unlock()
	return s.await(s.group.closing, s.mu.grants.Remaining)
}

// await blocks until remaining, which it calls under the lock with the lease clock, returns 0. It returns false if stop is
// closed first.
func (s *readServer) await(stop <-chan struct{}, remaining func(now time.Duration) time.Duration) bool {
	for {
		s.mu.Lock()
		wait := remaining(s.group.opts.LeaseClock())
		if wait <= 0 {
			s.mu.Unlock()
			return true
		}
		progress := s.mu.progress.next()
		s.mu.Unlock()
		select {
		case <-progress:
		case <-time.After(wait):
		case <-stop:
			return false
		}
	}
}

// withoutLeases calls change, which changes the configuration, while no replica holds a lease.
func (g *Group) withoutLeases(change func() error) error {
	defer g.lease.suspend()()
	if s := g.readServer; s != nil {
		s.changes.Add(1)
		defer s.changes.Add(-1)
	}
	if !g.readServer.recallGrants() {
		return ErrClosed
	}
	return change()
}
