// Package reads has the rules by which any replica answers linearizable reads from its own data. It has no I/O, timers or
// goroutines; package raftfsm supplies the messages and the clocks.
//
// By default a follower asks its leader for a read index, and answers once it has applied its log up to that index.
//
//	Q1  A request carries its sender's term, read after the reads arrived. If that is the leader's term, and the two
//	    replicas form a quorum, the leader answers at once. Otherwise it first confirms its leadership. (Leader.Decide)
//	Q2  The leader has applied an entry of its own term. (Leader.Decide)
//	Q3  Followers learn of a commit only after the leader has applied or released it. The leader could otherwise return
//	    an older value than a follower has returned. (Log.Announceable)
//	Q4  A read that a follower forwards carries the follower's term too, and the leader applies Q1 and Q2 to it.
//	    (Leader.AcceptsVouch) It still waits for the released entries (W2).
//
// A distant follower whose clients write learns of commits by itself, if it forms a quorum with the leader.
//
//	W1  The leader releases an entry once it has synced it. A follower applies a released entry once it has synced it in the
//	    same term. (Log.Committed)
//	W2  A read index includes the released entries. The leader's own reads wait for them too, unless the followers' echoes show
//	    that no client has seen them. (Releases)
//	W3  Nothing is released with more than three voters, or while the configuration changes. (Leader.MayRelease) A suspect
//	    follower ignores releases.
//	W4  Nothing is released with leases, whose holders answer reads without asking. (Leader.MayRelease)
//
// A follower that holds a lease needs no message.
//
//	L1  An entry commits only when every holder has it, or that lease has ended. (Grants.Release)
//	L2  A holder answers at once unless an entry that it has stored, but not applied, may affect the reply. (Log.Affects)
//	L3  A grant carries the leader's last index. The holder uses it only once it has that entry. (Follower.HoldsLease)
//	L4  A grant ends before the leader's own lease does (Grants.Grant). The holder counts from the time at which it
//	    asked, less a margin for drift (Follower.Receive). The leader casts no vote until its grants have ended.
//	L5  Before a transfer or a change of configuration, the leader recalls its grants or waits for their end.
//
// A replica that is stalled, as by a long command, lets reads bypass the entries that it has stored but not applied. The reply is the
// same before and after those entries, so it does not matter which of them clients have seen.
//
//	B1  A follower has a partial proof once it has stored its leader's log up to the read index. (Follower.Finish)
//	B2  A leader has a partial proof once its leadership is confirmed. It has stored all entries that it has released (W1).
//	B3  A partial proof permits the reads that no stored, unapplied entry may affect, and no writes. (Log.MayBypass)
//	B4  An entry whose keys have not been decoded affects all reads. (Log.Decode)
package reads

import (
	"math"
	"time"
)

// Verdict states whether a replica may answer a read from its own data.
type Verdict uint8

const (
	Refused   Verdict = iota // another replica must answer
	Wait                     // the read needs a Proof that is requested after its arrival
	Alone                    // the replica leads, and is the only voter
	Confirmed                // the replica leads, and a quorum has confirmed that
	Indexed                  // the replica follows, and has applied a read index
	Leased                   // the replica holds a lease, as the leader or as a follower
	Bypassed                 // the replica has a partial proof, which suffices for this read in the present state
)

// Counts counts the linearizable reads of a node's clients by their path.
type Counts struct{ Leased, Indexed, Forwarded uint64 }

// Add adds other to c.
func (c *Counts) Add(other Counts) {
	*c = Counts{c.Leased + other.Leased, c.Indexed + other.Indexed, c.Forwarded + other.Forwarded}
}

// JustArrived is the arrival time of a read that came after the caller's last clock reading.
const JustArrived = time.Duration(math.MaxInt64)

// Keys describes the keys that an entry may change, or on which a reply may depend.
type Keys struct {
	Cells []uint16 // hashes of the keys
	All   bool
	// Write is set for a write that changes nothing. It needs a Proof with CoversWrites, even under a lease.
	Write bool
}

// Proof permits a replica to answer the reads that had arrived by the uptime At.
type Proof struct {
	At    time.Duration
	Index uint64 // the read index; 0 if the replica has confirmed its own leadership
	Term  uint64 // of the leader that has sent the read index
	// CoversWrites is set if the follower may also answer writes that change nothing.
	CoversWrites bool
	// Partial is set if the replica has only stored some of the entries that the reads must see (B1, B2).
	Partial bool
}

// Evidence caches the proofs and lease checks of one caller, so that the reads of a pipeline share them. Times are
// uptimes. The zero value permits no read that arrives after uptime 0.
type Evidence struct {
	ConfirmedAt     time.Duration
	Indexed         Proof
	Partial         Proof
	LeaderLeaseAt   time.Duration
	FollowerLeaseAt time.Duration
}

// Add records a proof.
func (e *Evidence) Add(p Proof) {
	switch {
	case p.Partial:
		if p.At >= e.Partial.At {
			e.Partial = p
		}
	case p.Index == 0:
		e.ConfirmedAt = max(e.ConfirmedAt, p.At)
	case p.At >= e.Indexed.At:
		e.Indexed = p
	}
}

// HasPartial reports whether a partial proof covers a read that had arrived by the given time.
func (e *Evidence) HasPartial(arrived time.Duration) bool {
	return arrived <= e.Partial.At && e.Partial.Partial
}

// Leader is the state of a replica at the time when it handles a request, or has stored entries.
type Leader struct {
	Term        uint64
	Serving     bool // it leads in Term, and has applied an entry of Term
	UsesLeases  bool
	HoldsLease  bool
	Votes       bool // it is a voter in the latest configuration
	Voters      int  // in the latest configuration, including the leader
	Changing    bool // a change of the configuration is in progress
	SenderKnown bool // the sender is in the latest configuration
	SenderVotes bool
}

// Decide returns whether the leader may answer a request at once, must first confirm its leadership, or refuses.
func (l Leader) Decide(request Message) Verdict {
	switch {
	case !l.Serving, !l.SenderKnown, request.Term != l.Term:
		return Refused
	case l.HoldsLease:
		return Leased
	case request.Flags&Vouches != 0 && l.SenderVotes && l.Voters <= 3 && !l.Changing:
		return Confirmed
	}
	return Wait
}

// AcceptsVouch reports whether the leader may answer a forwarded read at once, if its sender was in the given term when the read
// had arrived there.
func (l Leader) AcceptsVouch(term uint64) bool {
	v := l.Decide(Message{Kind: Request, Term: term, Flags: Vouches})
	return v == Confirmed || v == Leased
}

// MayRelease reports whether the leader may release the entries of its term to the other voters (W3, W4).
func (l Leader) MayRelease() bool {
	formsQuorum := l.Votes && l.Voters <= 3 && !l.Changing
	return l.Serving && formsQuorum && !l.UsesLeases
}
