package reads

import (
	"slices"
	"time"
)

const (
	// MarginPercent is the part of a lease or a promise that its holder does not use. Leases are safe as long as no
	// replica's clock is more than this much slower than another's.
	MarginPercent = 10
	// renewalsPerLease is how often a holder renews its lease within one length.
	renewalsPerLease = 4
	// maxRequests limits the unfinished requests of a follower.
	maxRequests = 4096
	// A follower is late if it takes lateApply and one round trip to reach a read index. After maxApplyWait and one round
	// trip, the reads are forwarded.
	lateApply, maxApplyWait = 10 * time.Millisecond, 30 * time.Millisecond
	// refusalPause is how long reads are forwarded without a request after the leader has refused one.
	refusalPause = 100 * time.Millisecond
	// writeRefusalPause is how long writes are forwarded without a request after a reply that has not covered them.
	writeRefusalPause = time.Second
	// maxLearnerRoundTrip is the distance beyond which a learner asks for no lease, because writes would wait for it.
	maxLearnerRoundTrip = 5 * time.Millisecond
)

// Time is a reading of a replica's two monotonic clocks. Only the lease clock counts suspensions of the machine.
type Time struct{ Uptime, Lease time.Duration }

// Follower is a follower's state for one link to the leader of one term. It is not safe for concurrent use.
type Follower struct {
	Term        uint64
	LeaseLength time.Duration // the expected length of a lease; 0 if the follower asks for none

	lastID       uint64
	requests     []request // oldest first
	minRoundTrip time.Duration
	refusedUntil time.Duration
	writesFrom   time.Duration // no request is sent for writes before this time
	penalty      penalty
	chargedAt    time.Duration // requests that were answered before this time have met a delay that is charged already

	leaseEnd, renewAt time.Duration // by the lease clock
	floor             uint64
	returnedID        uint64 // grants for requests up to this one are void

	clock   int64
	clockAt time.Duration
}

// request is a request whose reply has not arrived, or whose read index is not applied yet.
type request struct {
	id         uint64
	sentAt     Time
	done       func(Proof, bool) // nil if it only renews the lease
	answered   bool
	answeredAt time.Duration
	index      uint64

	coversWrites bool
	needsApply   bool // a partial proof does not end it
}

// Result is the outcome of a request. The caller passes Proof and OK to Done.
type Result struct {
	Done  func(Proof, bool)
	Proof Proof
	OK    bool
}

// MayAsk reports whether a request is likely to be faster than forwarding.
func (f *Follower) MayAsk(uptime time.Duration) bool {
	return len(f.requests) < maxRequests && uptime >= f.refusedUntil && !f.penalty.isSuspended(uptime)
}

// MayAskForWrites is MayAsk for a write that changes nothing.
func (f *Follower) MayAskForWrites(uptime time.Duration) bool {
	return f.MayAsk(uptime) && uptime >= f.writesFrom
}

// NeedsRenewal reports whether the next request would ask for a lease. votes is set on a voter.
func (f *Follower) NeedsRenewal(now Time, votes bool) bool {
	return f.LeaseLength > 0 && now.Lease >= f.renewAt && (votes || f.minRoundTrip > 0 && f.minRoundTrip <= maxLearnerRoundTrip)
}

// Ask returns a request for the reads that had arrived by now. term is the replica's current term, read after now (Q1).
// votes is set if the replica is a voter whose vote counts in an ordinary election. done may be nil.
func (f *Follower) Ask(now Time, term uint64, votes bool, done func(Proof, bool)) Message {
	f.lastID++
	m := Message{Kind: Request, ID: f.lastID, Term: term}
	if votes {
		m.Flags |= Vouches
	}
	if f.NeedsRenewal(now, votes) {
		m.Flags |= WantsLease
		f.renewAt = now.Lease + f.LeaseLength/renewalsPerLease
	}
	f.requests = append(f.requests, request{id: m.ID, sentAt: now, done: done})
	return m
}

// Complete adds a request that ends when the index of a partial proof is applied. It needs no message. Its wait counts from the
// given uptime.
func (f *Follower) Complete(p Proof, since time.Duration, done func(Proof, bool)) {
	f.requests = append(f.requests, request{
		sentAt:       Time{Uptime: p.At},
		done:         done,
		answered:     true,
		answeredAt:   since,
		index:        p.Index,
		coversWrites: p.CoversWrites,
		needsApply:   true,
	})
}

// Receive records a reply.
func (f *Follower) Receive(m Message, now Time) {
	i := slices.IndexFunc(f.requests, func(r request) bool { return r.id == m.ID })
	if i < 0 {
		return
	}
	r := &f.requests[i]
	if r.answered, r.answeredAt, r.index = true, now.Uptime, m.Index; m.Index == 0 {
		f.refusedUntil = now.Uptime + refusalPause
		return
	}
	r.coversWrites, f.writesFrom = m.Flags&CoversWrites != 0, 0
	if !r.coversWrites {
		f.writesFrom = now.Uptime + writeRefusalPause
	}
	if took := max(now.Uptime-r.sentAt.Uptime, 1); f.minRoundTrip == 0 || took < f.minRoundTrip {
		f.minRoundTrip = took
	}
	if m.Lease > 0 && m.ID > f.returnedID {
		f.leaseEnd, f.floor = r.sentAt.Lease+m.Lease/100*(100-MarginPercent), m.Floor
	}
	// The leader has read its clock after this request's reads arrived. Reads under a lease arrive later, so they need an
	// upper bound, or they could see a key that has expired at the leader.
	if f.clock, f.clockAt = m.Clock, now.Uptime; now.Lease < f.leaseEnd {
		f.clock, f.clockAt = m.Clock+1, r.sentAt.Uptime
	}
}

// ClockOffset returns the difference between the shard's time and the uptime, as of the last reply.
func (f *Follower) ClockOffset() time.Duration {
	return time.Duration(f.clock)*time.Millisecond - f.clockAt
}

// HoldsLease reports whether log has every entry that has committed by the given time of the lease clock.
func (f *Follower) HoldsLease(now time.Duration, log *Log) bool {
	return now < f.leaseEnd && log.Has(Position{f.floor, f.Term})
}

// ReturnLease drops the lease and the grants that are in flight. It reports whether a lease was requested since the
// last call.
func (f *Follower) ReturnLease() (requested bool) {
	requested = f.renewAt != 0
	f.leaseEnd, f.renewAt, f.returnedID = 0, 0, f.lastID
	return requested
}

// Finish removes the requests that were refused, or whose index is reached or overdue, and appends their results. On a stalled
// replica, a request whose index is stored ends with a partial proof (B1).
func (f *Follower) Finish(results []Result, uptime time.Duration, log *Log, applied uint64) []Result {
	f.requests = slices.DeleteFunc(f.requests, func(r request) bool {
		if !r.answered || r.done == nil {
			return r.answered
		}
		reached, waited := log.Reached(r.index, applied), uptime-r.answeredAt-f.minRoundTrip
		proof := Proof{At: r.sentAt.Uptime, Index: r.index, Term: f.Term, CoversWrites: r.coversWrites}
		if !reached && !r.needsApply && log.IsStalled(applied) && log.Has(Position{r.index, f.Term}) {
			proof.Partial = true
			results = append(results, Result{r.done, proof, true})
			return true
		}
		if !reached && waited < maxApplyWait {
			return false
		}
		if waited > lateApply && r.answeredAt >= f.chargedAt && log.isAnnounced(r.index) { // otherwise the leader is late
			f.chargedAt = uptime
			f.penalty.note(uptime, waited)
		} else if waited <= lateApply && uptime-f.chargedAt > lateApply { // credit is per time, like the charges
			f.chargedAt = r.answeredAt
			f.penalty.note(uptime, 0)
		}
		results = append(results, Result{r.done, proof, reached && r.index != 0})
		return true
	})
	return results
}

// AwaitedIndex returns the read index of the oldest request that Finish has left waiting for one, or 0.
func (f *Follower) AwaitedIndex() uint64 {
	for _, r := range f.requests {
		if r.answered {
			return r.index
		}
	}
	return 0
}

// Unanswered returns the age of the oldest request without a reply, or 0.
func (f *Follower) Unanswered(uptime time.Duration) time.Duration {
	for _, r := range f.requests {
		if !r.answered {
			return uptime - r.sentAt.Uptime
		}
	}
	return 0
}

// IsIdle reports whether all requests have finished.
func (f *Follower) IsIdle() bool { return len(f.requests) == 0 }

// Abandon fails all requests.
func (f *Follower) Abandon() (results []Result) {
	for _, r := range f.requests {
		if r.done != nil {
			results = append(results, Result{Done: r.done})
		}
	}
	f.requests = nil
	return results
}
