package raftfsm

import (
	"bytes"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// promiseKeeper is the voter's side of read leases (lease_holder.go). With each heartbeat that it acknowledges, a
// replica promises to cast no vote in a later term, not even for itself, for one heartbeat timeout. The response states
// the duration, so replicas need not have the same timeouts.
//
// The promise is enforced where Raft persists a vote (promisedStable), which every vote passes. Raft has entered the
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

// setUpLeases creates the promiseKeeper and the leaseHolder if they are needed, and returns the stored promise
// duration. It must be called before the sentry starts.
func (g *Group) setUpLeases() (stored time.Duration, err error) {
	o := &g.opts
	nanoseconds, err := stableUint64(g.stable, keyPromise)
	if err != nil || nanoseconds == 0 && !o.LeaseReads {
		return 0, err
	}
	stored = time.Duration(nanoseconds)
	k := &promiseKeeper{now: o.LeaseClock, stop: g.closing}
	if o.LeaseReads {
		k.duration = o.Timeouts.Heartbeat
		g.lease = &leaseHolder{now: o.LeaseClock, maxPromise: k.duration, followers: g.followers}
	}
	if k.duration > stored {
		if err := g.stable.SetUint64(keyPromise, uint64(k.duration)); err != nil {
			return 0, err
		}
	}
	term, err := stableUint64(o.Stable, keyCurrentTerm)
	if err != nil {
		return 0, err
	}
	k.mu.promisedTerm, k.mu.expiresAt = term, k.now()+max(stored, k.duration)
	g.stable = promisedStable{g.stable, k}
	g.sentry.promises, g.followers.lease = k, g.lease
	return stored, nil
}

// lowerStoredPromise stores the current promise duration, once the longer promises of an earlier run have expired.
func (g *Group) lowerStoredPromise(stored time.Duration) {
	k := g.sentry.promises
	if k.sleepUntil(k.now()+stored) == nil {
		_ = g.stable.SetUint64(keyPromise, uint64(k.duration)) // a failed write to the stable store is fatal
	}
}

// promise makes a promise and returns true if command is a heartbeat of currentTerm or later, and this replica makes
// promises. It must be called before Raft sees the heartbeat. k may be nil.
func (k *promiseKeeper) promise(command any, currentTerm uint64) bool {
	if k == nil || k.duration == 0 {
		return false
	}
	m, ok := command.(*raft.AppendEntriesRequest)
	if !ok || !isHeartbeat(m) || m.Term < currentTerm {
		return false
	}
	k.extend(m.Term, k.now()+k.duration)
	return true
}

// extend promises to cast no vote in a term after the given one, which has a leader, before expiresAt.
func (k *promiseKeeper) extend(term uint64, expiresAt time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.promisedTerm, k.mu.leaderTerm = max(k.mu.promisedTerm, term), max(k.mu.leaderTerm, term)
	k.mu.expiresAt = max(k.mu.expiresAt, expiresAt)
}

// attach returns a copy of a heartbeat's response that states the promise. Other values are returned unchanged.
func (k *promiseKeeper) attach(response any) any { return withPromise(response, k.duration) }

// release notes that the leader of term has given up its lease. Earlier leases ended before that leader was elected.
// k may be nil.
func (k *promiseKeeper) release(term uint64) {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.releasedTerm = max(k.mu.releasedTerm, term)
}

// discard drops all promises. It is for a sole voter at startup, whose group can have no other leader. k may be nil.
func (k *promiseKeeper) discard() {
	if k == nil {
		return
	}
	now := k.now()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.expiresAt = now
}

// withRelease returns q, or a copy that carries the released term if the election follows a leadership transfer. k may
// be nil.
func (k *promiseKeeper) withRelease(q *raft.RequestVoteRequest) *raft.RequestVoteRequest {
	if k == nil || !q.LeadershipTransfer || len(q.Addr) == 0 {
		return q
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return withReleasedTerm(q, k.mu.releasedTerm)
}

// remaining returns the time until this replica may vote in term. If that term or a later one already has a leader, all
// earlier leases have ended. k may be nil.
func (k *promiseKeeper) remaining(term uint64) time.Duration {
	if k == nil {
		return 0
	}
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

// promisedStable is a stable store that delays a vote until the replica's promises have expired.
type promisedStable struct {
	raft.StableStore
	promises *promiseKeeper
}

// SetUint64 writes a number. If it fails for a vote's term, Raft does not cast the vote.
func (s promisedStable) SetUint64(key []byte, v uint64) error {
	if bytes.Equal(key, keyVoteTerm) {
		if err := s.promises.awaitExpiry(v); err != nil {
			return err
		}
	}
	return s.StableStore.SetUint64(key, v)
}
