package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// promiseKeeper is the voter's side of read leases (lease_holder.go). With each heartbeat that it acknowledges, a
// replica promises to cast no vote in a later term, not even for itself, for one heartbeat timeout. The response states
// the duration, so replicas need not have the same timeouts.
//
// The promise is enforced where Raft persists a vote (guardedStable), which every vote passes. Raft has entered the
// new term by then, and acknowledges no more heartbeats of the old one, so no promise can overtake the vote. The vote
// is delayed rather than refused. An ordinary election is not delayed there, because it begins only after the promises.
//
// A promise outlives the process: its duration is in the stable store, and a replica that starts assumes that it has
// just made one, even if the option is now off.
//
// A leader that sends TimeoutNow has given up its lease for that term. The recipient passes the term on in its vote
// requests, which releases the other voters too. Raft's LeadershipTransfer flag is not trusted for this, because it
// does not identify the term, and can survive into a later election.
type promiseKeeper struct {
	now      func() time.Duration // Options.LeaseClock
	duration time.Duration        // of new promises; 0 if this replica makes none
	stop     <-chan struct{}

	mu struct {
		lock.Leaf
		promisedTerm uint64        // no promise was made in a later term
		leaderTerm   uint64        // the latest term that is known to have had a leader
		expiresAt    time.Duration // the end of all promises
		releasedTerm uint64        // the leaders of terms up to this one hold no lease
	}
}

// keyPromise names the duration in nanoseconds of the longest promise that may be outstanding.
var keyPromise = []byte("LeasePromise")

// setUpLeases creates the promiseKeeper, and the leaseHolder if it is needed. It returns the stored promise duration. It must be
// called before the sentry starts.
func (g *Group) setUpLeases() (stored time.Duration, err error) {
	o := &g.opts
	k := &promiseKeeper{now: o.LeaseClock, stop: g.closing}
	if o.LeaseReads {
		k.duration = o.Timeouts.Heartbeat
		g.lease = &leaseHolder{now: o.LeaseClock, maxPromise: k.duration, followers: g.followers}
	}
	g.sentry.promises, g.followers.lease = k, g.lease
	nanoseconds, err := stableUint64(o.Stable, keyPromise)
	if stored = time.Duration(nanoseconds); err == nil && k.duration > stored {
		err = g.stable.SetUint64(keyPromise, uint64(k.duration))
	}
	if err == nil {
		k.mu.promisedTerm, err = stableUint64(o.Stable, keyCurrentTerm)
	}
	k.mu.expiresAt = k.now() + max(stored, k.duration)
	return stored, err
}

// lowerStoredPromise stores the current promise duration, once the longer promises of an earlier run have expired.
func (g *Group) lowerStoredPromise(stored time.Duration) {
	k := g.sentry.promises
	if k.sleepUntil(k.now()+stored) == nil {
		_ = g.stable.SetUint64(keyPromise, uint64(k.duration)) // a failed write to the stable store is fatal
	}
}

// promise makes a promise and returns its duration if m is a heartbeat of currentTerm or later, and this replica makes
// promises. Otherwise it returns 0. It must be called before Raft sees the heartbeat.
func (k *promiseKeeper) promise(m *raft.AppendEntriesRequest, currentTerm uint64) time.Duration {
	if k.duration == 0 || !isHeartbeat(m) || m.Term < currentTerm {
		return 0
	}
	k.extend(m.Term, k.now()+k.duration)
	return k.duration
}

// extend promises to cast no vote in a term after the given one, which has a leader, before expiresAt.
func (k *promiseKeeper) extend(term uint64, expiresAt time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.promisedTerm, k.mu.leaderTerm = max(k.mu.promisedTerm, term), max(k.mu.leaderTerm, term)
	k.mu.expiresAt = max(k.mu.expiresAt, expiresAt)
}

// release notes that the leader of term has given up its lease. Earlier leases ended before that leader was elected.
func (k *promiseKeeper) release(term uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.releasedTerm = max(k.mu.releasedTerm, term)
}

// discard drops all promises. It is for a sole voter at startup, whose group can have no other leader.
func (k *promiseKeeper) discard() {
	now := k.now()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.expiresAt = now
}

// withRelease returns q, or a copy that carries the released term if the election follows a leadership transfer.
func (k *promiseKeeper) withRelease(q *raft.RequestVoteRequest) *raft.RequestVoteRequest {
	if !q.LeadershipTransfer || len(q.Addr) == 0 {
		return q
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return withReleasedTerm(q, k.mu.releasedTerm)
}

// remaining returns the time until this replica may vote in term. If that term or a later one already has a leader, all
// earlier leases have ended.
func (k *promiseKeeper) remaining(term uint64) time.Duration {
	now := k.now()
	k.mu.Lock()
	defer k.mu.Unlock()
	released := k.mu.releasedTerm != 0 && k.mu.releasedTerm >= k.mu.promisedTerm
	if released || k.mu.leaderTerm >= term {
		return 0
	}
	return max(k.mu.expiresAt-now, 0)
}

// awaitExpiry blocks until this replica may vote in term.
func (k *promiseKeeper) awaitExpiry(term uint64) error {
	left := k.remaining(term)
	return k.sleepUntil(k.now() + left)
}

// sleepUntil blocks until the lease clock reaches deadline. It returns errStopped if the group closes first.
func (k *promiseKeeper) sleepUntil(deadline time.Duration) error {
	for left := deadline - k.now(); left > 0; left = deadline - k.now() {
		select {
		case <-time.After(left):
		case <-k.stop:
			return errStopped
		}
	}
	return nil
}
