package slotstats

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// decayTime is the time in which the weight of a sample falls by the factor e.
	decayTime = 10 * time.Second
	// minRate is the number of requests per second below which a slot is forgotten.
	minRate = 0.005
	// stripes is the number of parts of a Meter, each with its own lock.
	stripes = 64
	// maxLocations bounds a stripe, and so a Meter at about 2 MiB. When a stripe is full, the samples of further slots count only for
	// their database.
	maxLocations = (Slots + Slots/2) / stripes
	// otherSlots is the pseudo slot for such samples.
	otherSlots = Slots
	// maxBaseAge keeps the weights of samples within the range of a float32. Only a Meter that no Sampler has flushed to reaches it.
	maxBaseAge = 20 * decayTime
)

// Meter estimates the request rate of each slot on a node. The zero value is ready, and safe for concurrent use.
//
// Event loops add to it, so nothing visits more than one stripe under a lock, and a flush lets at most one stripe decay.
type Meter struct {
	stripes [stripes]stripe
	flushes atomic.Uint32
}

// stripe has the rates of some locations, as of the time base. A later sample gets a higher weight, so that only decayLocked has to
// visit them all.
type stripe struct {
	mu    lock.Leaf
	base  time.Duration
	rates map[location]rate // at most maxLocations, apart from those of otherSlots
}

type rate struct {
	reads, writes float32
	tag           tag
}

// stripeOf spreads the slots of a database evenly, and also the databases of a slot.
func (m *Meter) stripeOf(l location) *stripe { return &m.stripes[(l.slot+l.db)%stripes] }

// add adds the samples of a flush, which may have none. It then lets the next stripe decay if that is due.
func (m *Meter) add(samples []sample, now time.Duration) {
	for _, s := range samples {
		if !m.stripeOf(s.location).add(s, now) {
			s.slot = otherSlots
			m.stripeOf(s.location).add(s, now)
		}
	}
	next := &m.stripes[m.flushes.Add(1)%stripes]
	next.mu.Lock()
	defer next.mu.Unlock()
	if now-next.base >= decayTime {
		next.decayLocked(now)
		if len(next.rates) == 0 {
			next.rates = nil // a map never shrinks
		}
	}
}

// add reports whether the stripe had room for the sample. It always has for otherSlots.
func (p *stripe) add(s sample, now time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rates == nil {
		p.rates, p.base = map[location]rate{}, now
	} else if now-p.base >= maxBaseAge {
		p.decayLocked(now)
	}
	r, known := p.rates[s.location]
	if !known && len(p.rates) >= maxLocations && s.slot != otherSlots {
		return false
	}
	weight := float32(float64(s.weight) / decayTime.Seconds() / p.factorAt(now))
	if s.isWrite {
		r.writes += weight
	} else {
		r.reads += weight
	}
	r.tag = s.tag
	p.rates[s.location] = r
	return true
}

// factorAt returns the factor by which the stored rates have fallen until now.
func (p *stripe) factorAt(now time.Duration) float64 {
	return math.Exp(-float64(now-p.base) / float64(decayTime))
}

// decayLocked lets the rates decay until now, and forgets the negligible ones.
func (p *stripe) decayLocked(now time.Duration) {
	factor := float32(p.factorAt(now))
	for l, r := range p.rates {
		r.reads *= factor
		r.writes *= factor
		if r.reads+r.writes < minRate {
			delete(p.rates, l)
		} else {
			p.rates[l] = r
		}
	}
	p.base = now
}

// appendRates appends the current rates that are not negligible.
func (p *stripe) appendRates(list []locatedRate, now time.Duration) []locatedRate {
	p.mu.Lock()
	defer p.mu.Unlock()
	factor := float32(p.factorAt(now))
	for l, r := range p.rates {
		r.reads *= factor
		r.writes *= factor
		if r.reads+r.writes >= minRate {
			list = append(list, locatedRate{l, r})
		}
	}
	return list
}

// Scope selects the load that a report contains.
type Scope struct {
	// Owns reports whether the shard has a slot of a database.
	Owns func(db int, slot uint16) bool
	// BySlot reports whether a database counts in Report.Loads. The others count in Report.Databases.
	BySlot func(db int) bool
}

// Report returns the loads of a shard. It leaves Bytes to the caller.
func (m *Meter) Report(scope Scope, now time.Duration) (report Report) {
	rates := m.snapshot(scope, now)
	report.Loads = slices.Grow(report.Loads, len(rates))
	databases := map[int]DatabaseLoad{}
	for _, i := range orderBySlot(rates) {
		e := &rates[i]
		db, reads, writes := int(e.db), float64(e.reads), float64(e.writes)
		databases[db] = DatabaseLoad{db, databases[db].Reads + reads, databases[db].Writes + writes}
		if !scope.BySlot(db) || e.slot == otherSlots {
			continue
		}
		if n := len(report.Loads); n == 0 || report.Loads[n-1].Slot != e.slot {
			report.Loads = append(report.Loads, Load{Slot: e.slot})
		}
		l := &report.Loads[len(report.Loads)-1]
		if reads+writes > l.Reads+l.Writes {
			l.Tag = e.tag.String()
		}
		l.Reads += reads
		l.Writes += writes
	}
	report.AllDatabases = slices.SortedFunc(maps.Values(databases), func(a, b DatabaseLoad) int { return cmp.Compare(a.DB, b.DB) })
	for _, load := range report.AllDatabases {
		if !scope.BySlot(load.DB) {
			report.Databases = append(report.Databases, load)
		}
	}
	return report
}

type locatedRate struct {
	location
	rate
}

// snapshot returns the current rates of a shard, in no particular order.
func (m *Meter) snapshot(scope Scope, now time.Duration) (list []locatedRate) {
	part := make([]locatedRate, 0, maxLocations)
	for i := range m.stripes {
		part = m.stripes[i].appendRates(part[:0], now)
		for _, r := range part {
			if scope.Owns(int(r.db), r.slot%Slots) {
				list = append(list, r)
			}
		}
	}
	return list
}

// orderBySlot returns the indexes of rates by slot and database, so that their sums do not depend on the order of a map.
// Each status request sorts them, and integers sort several times faster than the rates themselves.
func orderBySlot(rates []locatedRate) []uint64 {
	order := make([]uint64, len(rates))
	for i, r := range rates {
		order[i] = uint64(r.slot)<<48 | uint64(r.db)<<32 | uint64(i)
	}
	slices.Sort(order)
	for i := range order {
		order[i] &= math.MaxUint32
	}
	return order
}
