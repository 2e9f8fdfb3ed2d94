package raftfsm

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/reads"
)

// leaseMarginPercent is the part of a promise that the leader does not use. Lease reads are linearizable as long as
// the leader's clock is at most this much slower than the clock of any voter.
const leaseMarginPercent = reads.MarginPercent

// leaseHolder maintains the leader's read lease (Options.LeaseReads).
//
// A voter that acknowledges a heartbeat promises to cast no vote for some time (lease_promise.go). The leader counts
// that time, less leaseMarginPercent, from the moment at which it sent the heartbeat. While the promises of a quorum
// last, no other leader can be elected, so reads need no confirmation. The leader counts itself, because it steps down
// before it votes.
//
// There is no lease:
//
//   - unless every voter's latest response in this term had a promise. Voters without the option make none.
//   - during a configuration change. Afterwards the lease is computed from the new voters.
//   - for the rest of the term once TimeoutNow has been sent. That message releases the voters from their promises,
//     and may arrive at any later time, even if the call has failed.
//
// The promises are part of each follower's progress. revoke and suspend may be called on a nil leaseHolder.
type leaseHolder struct {
	now        func() time.Duration // Options.LeaseClock
	maxPromise time.Duration        // longer promises are shortened to this
	followers  *followerSet

	current atomic.Pointer[lease] // nil if there is none; written under mu
	mu      struct {
		lock.Mutex[leaseLock]
		term           uint64 // the latest in which a heartbeat was acknowledged
		revokedTerm    uint64 // there is no lease in terms up to this one
		pendingChanges int    // configuration changes in progress
	}
}

// lease permits the leader of term to serve reads before the lease clock reaches expiresAt.
type lease struct {
	term      uint64
	expiresAt time.Duration
}

// HoldsLease reports whether CanRead is true and no other leader can have been elected yet, so that every read that
// arrived before the call may be served from the current state. It is always false without Options.LeaseReads. It takes
// no lock.
func (g *Group) HoldsLease() bool {
	if g.lease == nil {
		return false
	}
	term, ok := g.servingTerm()
	return ok && g.lease.holds(term)
}

// LeaseReads reports whether Options.LeaseReads is set.
func (g *Group) LeaseReads() bool { return g.lease != nil }

// holds reports whether there is an unexpired lease for the given term.
func (h *leaseHolder) holds(term uint64) bool {
	l := h.current.Load()
	return l != nil && l.term == term && h.now() < l.expiresAt
}

// usablePart returns the time for which the leader relies on a promise of the given duration.
func (h *leaseHolder) usablePart(promise time.Duration) time.Duration {
	return min(promise, h.maxPromise) / 100 * (100 - leaseMarginPercent)
}

// renew recomputes the lease after a follower's response to a heartbeat of the given term was recorded.
func (h *leaseHolder) renew(term uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.term = max(h.mu.term, term)
	h.current.Store(h.computeLocked())
}

// computeLocked returns the lease that the recorded promises give, or nil.
func (h *leaseHolder) computeLocked() *lease {
	if h.mu.term <= h.mu.revokedTerm || h.mu.pendingChanges > 0 {
		return nil
	}
	var expiries []time.Duration
	for _, s := range h.followers.leader.latestConfiguration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		if s.ID == h.followers.self {
			expiries = append(expiries, math.MaxInt64)
			continue
		}
		promise := h.followers.get(s.ID).progressIn(h.mu.term).promise
		if !promise.given {
			return nil
		}
		expiries = append(expiries, promise.expiresAt)
	}
	if len(expiries) < 2 { // a sole voter needs no lease
		return nil
	}
	slices.Sort(expiries)
	return &lease{term: h.mu.term, expiresAt: expiries[(len(expiries)-1)/2]}
}

// revoke gives up the lease for the rest of the given term.
func (h *leaseHolder) revoke(term uint64) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.revokedTerm = max(h.mu.revokedTerm, term)
	h.current.Store(nil)
}

// suspend gives up the lease until resume is called. It must be called before a configuration change is proposed.
func (h *leaseHolder) suspend() (resume func()) {
	if h == nil {
		return func() {}
	}
	add := func(n int) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.mu.pendingChanges += n
		h.current.Store(h.computeLocked())
	}
	add(1)
	return func() { add(-1) }
}
