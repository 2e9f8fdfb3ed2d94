package keyspace

import "github.com/larder-db/larder/engine/front"

// A key that moves to another shard keeps its rank for eviction. A resident key takes its recency word along. A cold key takes
// what the source's front remembers of it, and is imported like a key that was loaded but not used, so those records stay in force.
// Recency is local to a replica, so releases that ignore a part of it still have the same data.

// coldIdle is the idle time in seconds that is exported for a cold key if the real one is unknown.
const coldIdle = 30 * 24 * 3600

// movedRecency describes the use of a key in a slot export.
type movedRecency struct {
	idle uint32 // seconds
	uses uint8  // the access counter
	age  uint32 // ageResident, or any other value for a cold key
}

const (
	ageResident = iota // releases before 0.13.0 send that for cold keys too, with coldIdle
	ageCold
)

// exportRecencyLocked returns the recency of a scanned key of the namespace sp.
func (ks *Keyspace) exportRecencyLocked(sp *front.Space, r *scannedEntry) movedRecency {
	now := ks.usage.clock.Load()
	if r.use != 0 && !front.IsUnused(r.use) {
		return movedRecency{idle: front.Idle(r.use, now), uses: uint8(r.use)}
	}
	l := &front.Loc{Space: sp, Slot: r.position.Slot, Hash: r.position.Hash}
	m := movedRecency{idle: coldIdle, age: ageCold}
	if use, ok := ks.front.PastUse(l); ok {
		m.idle, m.uses = front.Idle(use, now), uint8(use)
	} else if at, ok := ks.front.ColdUseTime(l); ok {
		m.idle = min(now-min(at, now), coldIdle)
	}
	return m
}

// importRecencyLocked records the recency of the imported key at l, and returns the recency word for its entry.
func (ks *Keyspace) importRecencyLocked(l *front.Loc, m movedRecency) (use uint32) {
	f, now := ks.front, ks.usage.clock.Load()
	use = front.WithFrequency(now-m.idle, m.uses)
	if m.idle == coldIdle || m.age != ageResident { // the front's bounds for idle times do not cover the key
		f.ResetColdIdle()
	}
	if m.age == ageResident {
		return use
	}
	if m.idle != coldIdle {
		f.TouchCold(l, use, ks.usage.evictionRank())
	}
	return front.Unused(now - coldIdle) // it leaves memory before the target's own keys
}
