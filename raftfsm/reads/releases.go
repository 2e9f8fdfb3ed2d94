package reads

import (
	"math"
	"slices"
	"time"
)

// Releases is a leader's record of the entries that followers may have applied before it (W1, W2). Times are uptimes. It is not
// safe for concurrent use.
type Releases struct {
	term      uint64
	unapplied []release // in order
	receivers []receiver
}

type release struct {
	index uint64
	at    time.Duration
}

// receiver is a link on which an unapplied entry was released. Echoes on a follower's later links do not count, because the
// follower may have restarted and forgotten what it had applied.
type receiver struct {
	link     uint64
	index    uint64        // the highest that was released
	probedAt time.Duration // the send time of the latest probe that was echoed
	echoed   Progress      // when the follower got that probe
}

// Progress is the part of its log that a follower may have shown to clients.
type Progress struct {
	Applied uint64 // no reply depends on a later entry
	Begun   uint64 // no invalidation of a client's cache does
}

// Horizon is the latest time at which no follower was ahead of the leader's present state, for each kind of Progress.
type Horizon struct{ Applied, Begun time.Duration }

// NoReleases is the Horizon of a leader that has applied all entries that it has released.
var NoReleases = Horizon{JustArrived, JustArrived}

// Add records that the entries up to p are about to be released on a link.
func (r *Releases) Add(link uint64, p Position, now time.Duration) {
	if p.Term != r.term {
		*r = Releases{term: p.Term}
	}
	if p.Index > r.Last(p.Term) {
		r.unapplied = append(r.unapplied, release{p.Index, now})
	}
	if x := r.find(link); x != nil {
		x.index = p.Index
		return
	}
	r.receivers = append(r.receivers, receiver{link: link, index: p.Index, probedAt: math.MinInt64})
}

func (r *Releases) find(link uint64) *receiver {
	for i := range r.receivers {
		if r.receivers[i].link == link {
			return &r.receivers[i]
		}
	}
	return nil
}

// Last returns the highest index that was released in the term, or 0 if Advance has passed it.
func (r *Releases) Last(term uint64) uint64 {
	if term != r.term || len(r.unapplied) == 0 {
		return 0
	}
	return r.unapplied[len(r.unapplied)-1].index
}

// NoteEcho records the echo to a probe that was sent at the given time.
func (r *Releases) NoteEcho(link uint64, probedAt time.Duration, p Progress) {
	if x := r.find(link); x != nil {
		x.probedAt, x.echoed = probedAt, p
	}
}

// Advance forgets the releases that the leader has applied, and those of other terms. It reports whether any are left.
func (r *Releases) Advance(term, applied uint64) (pending bool) {
	if term != r.term {
		applied = math.MaxUint64
	}
	r.unapplied = slices.DeleteFunc(r.unapplied, func(x release) bool { return x.index <= applied })
	r.receivers = slices.DeleteFunc(r.receivers, func(x receiver) bool { return x.index <= applied })
	return len(r.unapplied) > 0
}

// Horizon returns the horizon of a leader with the given applied index (W2).
func (r *Releases) Horizon(term, applied uint64) Horizon {
	h := NoReleases
	first := slices.IndexFunc(r.unapplied, func(x release) bool { return x.index > applied })
	if term != r.term || first < 0 {
		return h
	}
	beforeRelease := r.unapplied[first].at - 1
	for _, x := range r.receivers {
		knownUntil := func(echoed uint64) time.Duration {
			if echoed > applied {
				return beforeRelease
			}
			return max(beforeRelease, x.probedAt)
		}
		if x.index > applied {
			h = Horizon{min(h.Applied, knownUntil(x.echoed.Applied)), min(h.Begun, knownUntil(x.echoed.Begun))}
		}
	}
	return h
}
