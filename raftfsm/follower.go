package raftfsm

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// follower is a leader's record of one other replica. It lasts as long as that replica is a member of the group.
//
// Every AppendEntries request passes outgoing before it is sent, and its response passes acknowledged before Raft sees
// it. Only these two methods apply the rules for such requests. The callers choose the path and the time.
//
// What is sent (outgoing):
//
//  1. No request, while the leader steps aside for its disk (leader_disk.go).
//  2. No commit index beyond the entries that the leader has applied, if followers may read them (rule Q3 of package reads).
//  3. No heartbeat soon after another acknowledged message. This rule only saves messages. Raft sees such a heartbeat
//     succeed, but no read or lease counts it.
//  4. With each of Raft's heartbeats, the leader's last index and the follower's acknowledged index, from which the
//     follower detects lost entries (vote_memory.go). They are omitted while the leader has yet to report that its own
//     disk was rolled back (vote_rollback.go). An announcement accompanies them (group_lag.go).
//
// When an acknowledgement counts (acknowledged):
//
//  1. Not before the leader has synced the entries itself (log_sync.go).
//  2. Only in the term of its request. Raft also sees a response with another term, and steps down if it is higher.
//  3. For the leader's reads at once, as of the time at which the request was sent, if the follower is a voter
//     (leader_proof.go). The leader's lease is renewed only by heartbeats, whose responses promise not to vote
//     (lease_holder.go).
//  4. For a commit only when every holder of a lease has the entries, or its lease has ended (rule L1).
//
// No other message can commit an entry. The follower's stream also carries commit indexes, which obey the same limit
// (readServer.commitIndex), and releases, with which the follower applies entries before the leader (read_release.go). Its echoes
// and requests there also confirm the leadership for reads (read_server.go). A snapshot covers only entries that are already
// committed (snapshot_send.go).
type follower struct {
	id  raft.ServerID
	set *followerSet

	probe           *probeState // guarded by confirmer.mu; nil before the first probe
	heartbeatFailed atomic.Bool // the latest of Raft's heartbeats has ended with an error

	mu struct {
		lock.Leaf
		progress  progress
		contacted broadcast // at each contact, and when the follower is removed
	}
}

// sendPath is the way by which a request leaves.
type sendPath uint8

const (
	pathPlain     sendPath = iota // Raft sends a heartbeat or entries, and waits for the response (follower_request.go)
	pathPipelined                 // Raft sends entries without waiting (follower_pipeline.go)
	pathProbe                     // the confirmer sends a heartbeat for waiting reads (leader_proof.go)
)

// exchange is one request on its way to a follower and back.
type exchange struct {
	path     sendPath
	request  *raft.AppendEntriesRequest // outgoing may change or replace it
	pipeline *pipeline                  // for pathPipelined

	// These fields are set by outgoing.
	sentAt      time.Duration // by Options.Uptime
	leaseSentAt time.Duration // by Options.LeaseClock; only for heartbeats, and only with leases
}

// outgoing prepares a request, and reports whether it must be sent.
func (f *follower) outgoing(x *exchange) (send bool, err error) {
	s, q := f.set, x.request
	if s.leader.stepsAside() {
		return false, errStalled
	}
	s.confirmer.noteSend(q)
	x.sentAt = s.now()
	if isHeartbeat(q) {
		return f.prepareHeartbeat(x), nil
	}
	q.LeaderCommitIndex = s.leader.announceable(q.LeaderCommitIndex)
	return true, nil
}

// prepareHeartbeat is the part of outgoing for heartbeats. It leaves the request unchanged, because its sender reuses it.
func (f *follower) prepareHeartbeat(x *exchange) (send bool) {
	s, q := f.set, x.request
	if s.lease != nil {
		x.leaseSentAt = s.lease.now()
	}
	if x.path != pathPlain {
		return true
	}
	var skip bool
	var matchIndex uint64
	f.updateInTerm(q.Term, func(p *progress) {
		needsPromise := s.lease != nil && !p.promise.sentSince(x.leaseSentAt-s.skipWindow)
		skip = !needsPromise && p.skipHeartbeat(x.sentAt-s.skipWindow)
		matchIndex = p.matchIndex
	})
	if skip {
		f.noteContact()
		return false
	}
	if !s.leader.owesRollback(q.Term) {
		reported := leaderProgress{s.leader.storedIndex(), matchIndex}
		x.request = withAnnouncement(withProgress(q, reported), s.leader.announcement())
	}
	return true
}

// acknowledged takes the result of a request that was sent, and returns when Raft may see it. If it returns an error,
// Raft must not count the response. That error is sendErr, the log's, or errStopped if stop is closed first.
func (f *follower) acknowledged(x *exchange, a *raft.AppendEntriesResponse, sendErr error, stop <-chan struct{}) error {
	s, q := f.set, x.request
	if sendErr != nil {
		return sendErr
	}
	if err := s.logSync.await(lastIndexOf(q), stop); err != nil {
		return err
	}
	if a.Term == q.Term {
		f.recordResponse(x, a)
	}
	f.noteContact()
	if a.Success && !s.readServer.awaitHolders(f.id, q, x.sentAt, stop) {
		return errStopped
	}
	return nil
}

// recordResponse updates the progress with a response in the term of its request, and passes the news on to the reads
// that depend on it. A rejection only counts as a sign of life.
func (f *follower) recordResponse(x *exchange, a *raft.AppendEntriesResponse) {
	s, q := f.set, x.request
	if !a.Success {
		f.updateInTerm(q.Term, func(p *progress) { p.responses++ })
		return
	}
	assignsRole := x.pipeline != nil && len(q.Entries) > 0
	renewsLease := s.lease != nil && isHeartbeat(q)
	var role commitRole
	if assignsRole {
		role = s.confirmer.roleInCommit(f.id, q.Term, lastIndexOf(q))
	}
	needsPin := f.progress().pinnedIndex != 0 && s.leader.needsPin(lastIndexOf(q))
	now := s.now()
	f.updateInTerm(q.Term, func(p *progress) {
		p.recordAck(q, x.sentAt, reportsSpaceShortage(a), needsPin)
		p.recordPace(q, x.sentAt, now)
		if assignsRole {
			if p.role == roleSpare && role != roleSpare {
				wakeUp(x.pipeline.wake)
			}
			p.pipeline, p.role = x.pipeline, role
		}
		if renewsLease {
			p.recordPromise(x.leaseSentAt, s.lease.usablePart(promiseOf(a)))
		}
	})
	if renewsLease {
		s.lease.renew(q.Term)
	}
	s.confirmer.reloadVoters()
	wakeUp(s.acknowledged)
}

// progress returns a copy of the follower's progress in the latest term in which this replica has led.
func (f *follower) progress() progress {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.progress
}

// progressIn returns a copy of the follower's progress in the given term.
func (f *follower) progressIn(term uint64) progress {
	p := f.progress()
	if p.term != term {
		p.beginTerm(term)
	}
	return p
}

// update calls change under the lock, for the fields that do not belong to a term.
func (f *follower) update(change func(*progress)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.mu.progress)
}

// updateInTerm calls change under the lock, unless a later term has begun. Raft's goroutines may outlive their term.
func (f *follower) updateInTerm(term uint64, change func(*progress)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := &f.mu.progress
	if term < p.term {
		return
	}
	if term > p.term {
		p.beginTerm(term)
	}
	change(p)
}

// isHeartbeat reports whether q is one of Raft's heartbeats.
func isHeartbeat(q *raft.AppendEntriesRequest) bool {
	return len(q.Entries) == 0 && q.PrevLogEntry == 0 && q.LeaderCommitIndex == 0
}

// lastIndexOf returns the index up to which a follower's log matches the leader's once it has accepted q.
func lastIndexOf(q *raft.AppendEntriesRequest) uint64 { return q.PrevLogEntry + uint64(len(q.Entries)) }
