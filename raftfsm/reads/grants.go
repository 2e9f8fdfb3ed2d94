package reads

import (
	"slices"
	"time"
)

// Grants is a leader's record of the leases that it has granted. Times are those of its lease clock. It is not safe for
// concurrent use.
type Grants struct {
	Length time.Duration // of a lease

	term     uint64
	replicas map[string]*replica
	grants   []grant
	highest  uint64 // the highest index that any follower has acknowledged
}

// replica is the leader's view of one follower in the current term.
type replica struct {
	match   uint64
	target  uint64 // it gets no grant until it has acknowledged this index
	askedAt time.Duration
	penalty penalty
}

// grant is a lease. It belongs to a link, because only the messages of one link are ordered.
type grant struct {
	link   uint64
	holder *replica
	floor  uint64
	end    time.Duration
}

// replica returns the record of a follower, or nil if the term is over. The grants of an earlier term have ended before
// the election (L4).
func (g *Grants) replica(id string, term uint64) *replica {
	if term < g.term {
		return nil
	}
	if term > g.term || g.replicas == nil {
		*g = Grants{Length: g.Length, term: term, replicas: map[string]*replica{}}
	}
	if g.replicas[id] == nil {
		g.replicas[id] = &replica{}
	}
	return g.replicas[id]
}

func (g *Grants) dropEnded(now time.Duration) {
	g.grants = slices.DeleteFunc(g.grants, func(x grant) bool { return x.end <= now })
}

// Grant grants or renews a lease, and returns its length and floor. last is the leader's last entry, and ownEnd the end
// of its own lease. The length is 0 if the follower delays commits, or lacks entries that existed at its previous request.
func (g *Grants) Grant(link uint64, id string, last Position, now, ownEnd time.Duration) (length time.Duration, floor uint64) {
	r := g.replica(id, last.Term)
	if r == nil {
		return 0, 0
	}
	if r.target == 0 || now-r.askedAt > g.Length {
		r.target = last.Index
	}
	r.askedAt, length = now, min(g.Length, ownEnd-now)
	if r.match < r.target {
		return 0, 0
	}
	if r.target = last.Index; length <= 0 || r.penalty.isSuspended(now) {
		return 0, 0
	}
	g.dropEnded(now)
	for i := range g.grants {
		if x := &g.grants[i]; x.link == link { // nothing has committed without the holder since its floor
			x.end = max(x.end, now+length)
			return length, x.floor
		}
	}
	floor = max(last.Index, g.highest) // entries are sent before they count as part of the leader's log
	g.grants = append(g.grants, grant{link, r, floor, now + length})
	return length, floor
}

// Return ends the lease that was granted on a link.
func (g *Grants) Return(link uint64) {
	g.grants = slices.DeleteFunc(g.grants, func(x grant) bool { return x.link == link })
}

// Remaining returns the time until all leases have ended.
func (g *Grants) Remaining(now time.Duration) (d time.Duration) {
	for _, x := range g.grants {
		d = max(d, x.end-now)
	}
	return d
}

// Ack is a follower's acknowledgement that Raft has not seen yet.
type Ack struct {
	// OnQuorum is set if only leases keep the entries from committing, so that their holders are to blame for a delay.
	OnQuorum bool

	index   uint64
	due     time.Duration // holders that acknowledge later delay the commit unduly
	awaited []*replica
}

// minTolerance is the delay that a holder may always add to a commit. It may also take twice as long as the quorum.
const minTolerance = 3 * time.Millisecond

// Acknowledge records that a follower has the entries up to p. Its response has taken the given time.
func (g *Grants) Acknowledge(id string, p Position, now, took time.Duration) Ack {
	a := Ack{index: p.Index, due: now + max(took, minTolerance)}
	r := g.replica(id, p.Term)
	if r == nil {
		return a
	}
	isFirst := p.Index > g.highest
	r.match, g.highest = max(r.match, p.Index), max(g.highest, p.Index)
	if isFirst {
		r.penalty.note(now, 0)
	}
	g.dropEnded(now)
	for _, x := range g.grants {
		if x.holder.match < p.Index && x.floor < p.Index {
			a.awaited = append(a.awaited, x.holder)
		}
	}
	return a
}

// Release returns 0 if Raft may see the acknowledgement (L1). Otherwise it returns the time after which a lease that
// withholds it ends. Entries up to a lease's floor are exempt, because the holder waits for them itself (L3).
func (g *Grants) Release(a *Ack, now time.Duration) (wait time.Duration) {
	g.dropEnded(now)
	a.awaited = slices.DeleteFunc(a.awaited, func(r *replica) bool {
		for _, x := range g.grants {
			if x.holder == r && r.match < a.index && x.floor < a.index {
				if wait == 0 || x.end-now < wait {
					wait = x.end - now
				}
				return false
			}
		}
		if a.OnQuorum {
			r.penalty.note(now, now-a.due)
		}
		return true
	})
	return wait
}
