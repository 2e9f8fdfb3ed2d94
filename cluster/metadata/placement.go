package metadata

import (
	"fmt"
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
)

// Each database has a slot map. That of database 0 is in Shard.Slots, and every database that Cluster.Placements does not list
// has the same. A database is whole if one shard has all its slots, and otherwise spread.

// DatabaseSet is a set of database numbers.
type DatabaseSet = keyspace.DatabaseSet

// Placement is a slot map with the databases that have it.
type Placement struct {
	Databases DatabaseSet        `json:"databases" doc:"Numbers and ranges, such as 0,3-127"`
	Slots     map[uint32][]Range `json:"slots" doc:"By shard; only shards that own slots"`
}

// Shards returns the shards that own slots, in order.
func (p Placement) Shards() []uint32 { return slices.Sorted(maps.Keys(p.Slots)) }

func (p Placement) hasSameSlots(other Placement) bool {
	return maps.EqualFunc(p.Slots, other.Slots, slices.Equal)
}

// AllPlacements returns the slot maps of all databases, ordered by their first database. The caller must not modify them.
func (d *Cluster) AllPlacements() []Placement {
	first := Placement{Databases: keyspace.AllDatabases(), Slots: make(map[uint32][]Range, len(d.Shards))}
	for i := range d.Shards {
		if s := &d.Shards[i]; len(s.Slots) > 0 {
			first.Slots[s.ID] = s.Slots
		}
	}
	for _, p := range d.Placements {
		first.Databases = first.Databases.Minus(p.Databases)
	}
	return append([]Placement{first}, d.Placements...)
}

// PlacementOf returns the slot map of a database. The caller must not modify it.
func (d *Cluster) PlacementOf(db int) Placement {
	if p := d.separatePlacement(db); p != nil {
		return *p
	}
	return d.AllPlacements()[0]
}

// separatePlacement returns the element of d.Placements for a database, or nil.
func (d *Cluster) separatePlacement(db int) *Placement {
	return Find(d.Placements, func(p *Placement) bool { return p.Databases.Has(db) })
}

// SlotsIn returns the slots that a shard owns in a database.
func (d *Cluster) SlotsIn(db int, s *Shard) []Range {
	if p := d.separatePlacement(db); p != nil {
		return p.Slots[s.ID]
	}
	return s.Slots
}

// DatabasesOn returns the databases in which a shard owns slots.
func (d *Cluster) DatabasesOn(s *Shard) (databases DatabaseSet) {
	if len(s.Slots) > 0 {
		databases = keyspace.AllDatabases()
	}
	for _, p := range d.Placements {
		if databases = databases.Minus(p.Databases); len(p.Slots[s.ID]) > 0 {
			databases = databases.Union(p.Databases)
		}
	}
	return databases
}

// WholeShard returns the shard that has all slots of a database. It returns false if the database is spread, is about to be,
// or was so until a migration that has not ended yet. A database stays whole while it moves from one shard to another.
func (d *Cluster) WholeShard(db int) (shard uint32, whole bool) {
	if r := d.Reshard; r != nil && r.Shards > 1 && r.Databases.OrAll().Has(db) {
		return 0, false
	}
	if slices.ContainsFunc(d.Migrations, func(m Migration) bool { return m.Databases.OrAll().Has(db) && CountSlots(m.Slots) < Slots }) {
		return 0, false
	}
	for i := range d.Shards {
		if s := &d.Shards[i]; CountSlots(d.SlotsIn(db, s)) == Slots {
			return s.ID, true
		}
	}
	return 0, false
}

// SetPlacements replaces the slot maps of all databases. The list must have each database once. d must be a Clone.
func (d *Cluster) SetPlacements(list []Placement) {
	var merged []Placement
	for _, p := range list {
		p.Slots = maps.Clone(p.Slots)
		maps.DeleteFunc(p.Slots, func(_ uint32, slots []Range) bool { return len(slots) == 0 })
		if i := slices.IndexFunc(merged, p.hasSameSlots); i >= 0 {
			merged[i].Databases = merged[i].Databases.Union(p.Databases)
		} else if !p.Databases.IsZero() {
			merged = append(merged, p)
		}
	}
	slices.SortFunc(merged, func(a, b Placement) int { return a.Databases.First() - b.Databases.First() })
	for i := range d.Shards {
		d.Shards[i].Slots = append([]Range{}, merged[0].Slots[d.Shards[i].ID]...)
	}
	if d.Placements = nil; len(merged) > 1 {
		d.Placements = merged[1:]
	}
	d.Together = d.SplitByPlacement(d.Together)
}

// SamePlacements reports whether two documents have the same shards and slot maps.
func (d *Cluster) SamePlacements(other *Cluster) bool {
	return slices.EqualFunc(d.Shards, other.Shards, func(a, b Shard) bool { return a.ID == b.ID && slices.Equal(a.Slots, b.Slots) }) &&
		EqualPlacements(d.Placements, other.Placements)
}

// EqualPlacements reports whether two lists have the same slot maps for the same databases.
func EqualPlacements(a, b []Placement) bool {
	return slices.EqualFunc(a, b, func(p, q Placement) bool { return p.Databases == q.Databases && p.hasSameSlots(q) })
}

// FlipSlots moves a migration's slots to the target in the slot maps of its databases, and marks the migration as flipped.
func (d *Cluster) FlipSlots(m *Migration) {
	var list []Placement
	for _, p := range d.AllPlacements() {
		moved := Placement{p.Databases.Intersect(m.Databases.OrAll()), maps.Clone(p.Slots)}
		moved.Slots[m.From], moved.Slots[m.To] = SubtractRanges(p.Slots[m.From], m.Slots), UnionRanges(p.Slots[m.To], m.Slots)
		list = append(list, moved, Placement{p.Databases.Minus(moved.Databases), p.Slots})
	}
	d.SetPlacements(list)
	m.State = MigrationFlipped
}

// unownedSlots returns those of some slots that a shard does not own in all of some databases.
func (d *Cluster) unownedSlots(databases DatabaseSet, shard uint32, slots []Range) (unowned []Range) {
	for _, p := range d.AllPlacements() {
		if p.Databases.Overlaps(databases) {
			unowned = UnionRanges(unowned, SubtractRanges(slots, p.Slots[shard]))
		}
	}
	return unowned
}

// validatePlacements checks that each database has one slot map, in which every slot has one owner.
func (d *Cluster) validatePlacements(f *Problems) {
	seen := keyspace.DatabasesOf(0)
	for _, p := range d.Placements {
		whose := "the slot map of " + NameDatabases(p.Databases)
		if p.Databases.IsZero() || p.Databases.Overlaps(seen) {
			f.add("%s: a database has another one too", whose)
			return
		}
		seen = seen.Union(p.Databases)
		var all []Range
		count := 0
		for id, slots := range p.Slots {
			f.Check(d.Shard(id) != nil && len(slots) > 0, "%s: shard %d does not exist, or has no slots", whose, id)
			validateRanges(f, whose, slots)
			all, count = append(all, slots...), count+CountSlots(slots)
		}
		f.Check(count == Slots && CountSlots(UnionRanges(all, nil)) == Slots, "%s: a slot has no owner, or two", whose)
	}
}

// NameDatabases returns a text such as "database 1" or "databases 1,4-6".
func NameDatabases(s DatabaseSet) string {
	if s.Len() == 1 {
		return fmt.Sprintf("database %v", s)
	}
	return fmt.Sprintf("databases %v", s)
}

// DatabaseSlots are the slots that one shard owns in some databases. Reports of shards list them for the databases whose slot
// table is not that of database 0.
type DatabaseSlots struct {
	Databases DatabaseSet `json:"databases"`
	Slots     []Range     `json:"slots"`
}

// OwnedSlots returns the slots that a shard owns in database 0, and in the databases with other slot tables.
func OwnedSlots(o *keyspace.Ownership) (first []Range, others []DatabaseSlots) {
	for _, g := range o.Groups(keyspace.AllDatabases())[1:] {
		others = append(others, DatabaseSlots{g.Databases, g.Table.Ranges(keyspace.Owned, 0)})
	}
	return o.Of(0).Ranges(keyspace.Owned, 0), others
}

// OwnedIn returns the slots of one database from the results of OwnedSlots.
func OwnedIn(db int, first []Range, others []DatabaseSlots) []Range {
	if s := Find(others, func(s *DatabaseSlots) bool { return s.Databases.Has(db) }); s != nil {
		return s.Slots
	}
	return first
}
