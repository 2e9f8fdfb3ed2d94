package slotstats

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/larder-db/larder/lock"
)

const (
	// decayTime is the time in which the weight of a sample falls by the factor e.
	decayTime = 10 * time.Second
	// minRate is the number of requests per second below which a slot is forgotten.
	minRate = 0.005
	// maxLocations bounds a Meter at about 2 MiB. When it is full, the samples of further slots count only for their database.
	maxLocations = Slots + Slots/2
	// otherSlots is the pseudo slot for such samples.
	otherSlots = Slots
)

// Meter estimates the request rate of each slot on a node. The zero value is ready, and safe for concurrent use.
//
// Rates are stored as of the time base. A later sample gets a higher weight, so that only rebase has to visit all slots.
type Meter struct {
	mu    lock.Leaf
	base  time.Duration
	rates map[location]rate
}

type rate struct {
	reads, writes float32
	tag           tag
}

// decay returns the factor by which the stored rates have fallen until now.
func (m *Meter) decay(now time.Duration) float64 {
	return math.Exp(-float64(now-m.base) / float64(decayTime))
}

func (m *Meter) add(samples []sample, now time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.rates == nil || now-m.base >= decayTime {
		m.rebase(now)
	}
	unit := float32(1 / decayTime.Seconds() / m.decay(now))
	for _, s := range samples {
		r, known := m.rates[s.location]
		if !known && len(m.rates) >= maxLocations {
			s.slot = otherSlots
			r = m.rates[s.location]
		}
		weight := unit * float32(s.weight)
		if s.isWrite {
			r.writes += weight
		} else {
			r.reads += weight
		}
		r.tag = s.tag
		m.rates[s.location] = r
	}
}

// rebase lets the rates decay until now, and forgets the negligible ones.
func (m *Meter) rebase(now time.Duration) {
	factor := float32(m.decay(now))
	for l, r := range m.rates {
		r.reads *= factor
		r.writes *= factor
		if r.reads+r.writes < minRate {
			delete(m.rates, l)
		} else {
			m.rates[l] = r
		}
	}
	if len(m.rates) == 0 {
		m.rates = map[location]rate{} // a map never shrinks
	}
	m.base = now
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
	slots, databases := map[uint16]Load{}, map[int]DatabaseLoad{}
	for _, e := range m.snapshot(scope, now) {
		db, reads, writes := int(e.db), float64(e.reads), float64(e.writes)
		if !scope.BySlot(db) {
			databases[db] = DatabaseLoad{db, databases[db].Reads + reads, databases[db].Writes + writes}
			continue
		}
		if e.slot == otherSlots {
			continue
		}
		l := slots[e.slot]
		if reads+writes > l.Reads+l.Writes {
			l.Tag = e.tag.String()
		}
		slots[e.slot] = Load{e.slot, l.Reads + reads, l.Writes + writes, l.Tag}
	}
	report.Loads = slices.SortedFunc(maps.Values(slots), func(a, b Load) int { return cmp.Compare(a.Slot, b.Slot) })
	report.Databases = slices.SortedFunc(maps.Values(databases), func(a, b DatabaseLoad) int { return cmp.Compare(a.DB, b.DB) })
	return report
}

type locatedRate struct {
	location
	rate
}

// snapshot returns the current rates of a shard, sorted so that their sums do not depend on the order of a map.
func (m *Meter) snapshot(scope Scope, now time.Duration) (list []locatedRate) {
	m.mu.Lock()
	factor := float32(m.decay(now))
	for l, r := range m.rates {
		r.reads *= factor
		r.writes *= factor
		if r.reads+r.writes >= minRate && scope.Owns(int(l.db), l.slot%Slots) {
			list = append(list, locatedRate{l, r})
		}
	}
	m.mu.Unlock()
	slices.SortFunc(list, func(a, b locatedRate) int { return cmp.Or(cmp.Compare(a.db, b.db), cmp.Compare(a.slot, b.slot)) })
	return list
}
