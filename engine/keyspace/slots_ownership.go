package keyspace

import (
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/front"
)

// Each database has a slot table. A migration that names no databases changes all tables alike. One that names some lets a
// database live on other shards than the rest. Databases with equal tables share one, so a shard usually has one to three.

// Ownership is an immutable snapshot of the slot tables of all databases. A nil Ownership owns all slots of all databases.
type Ownership struct {
	tables     [Databases]*SlotTable
	groups     []SlotGroup // ordered by their first database
	byDatabase bool
}

// SlotGroup is a slot table with the databases that have it.
type SlotGroup struct {
	Databases DatabaseSet
	Table     *SlotTable
}

// newOwnership combines groups that cover each database once. Of equal tables it keeps the first.
func newOwnership(groups []SlotGroup, byDatabase bool) *Ownership {
	o := &Ownership{byDatabase: byDatabase}
	for _, g := range groups {
		if i := slices.IndexFunc(o.groups, func(other SlotGroup) bool { return other.Table.equal(g.Table) }); i >= 0 {
			o.groups[i].Databases = o.groups[i].Databases.Union(g.Databases)
		} else {
			o.groups = append(o.groups, g)
		}
	}
	if len(o.groups) == 1 && o.groups[0].Table == nil {
		return nil
	}
	slices.SortFunc(o.groups, func(a, b SlotGroup) int { return a.Databases.First() - b.Databases.First() })
	for _, g := range o.groups {
		for db := range g.Databases.All() {
			o.tables[db] = g.Table
		}
	}
	return o
}

// Of returns the slot table of a database, or of the database that a hidden one belongs to. The table is replaced only when the
// database's own slots change.
func (o *Ownership) Of(db int) *SlotTable {
	if o == nil {
		return nil
	}
	return o.tables[uint(db)%Databases]
}

// Groups returns the distinct tables of some databases, ordered by their first database.
func (o *Ownership) Groups(databases DatabaseSet) (list []SlotGroup) {
	all := []SlotGroup{{Databases: AllDatabases()}}
	if o != nil {
		all = o.groups
	}
	for _, g := range all {
		if g.Databases = g.Databases.Intersect(databases); !g.Databases.IsZero() {
			list = append(list, g)
		}
	}
	return list
}

// Any reports whether a slot of any database is in state s.
func (o *Ownership) Any(s SlotState) bool {
	_, _, found := o.First(s)
	return found
}

// First returns the lowest database with a slot in state s, and its lowest such slot.
func (o *Ownership) First(s SlotState) (db int, slot uint16, ok bool) {
	if o == nil {
		return 0, 0, s == Owned
	}
	for _, g := range o.groups {
		if slot, ok := g.Table.First(s); ok || g.Table == nil && s == Owned {
			return g.Databases.First(), slot, true
		}
	}
	return 0, 0, false
}

// ByDatabase reports whether a step that names databases has shaped the tables. The shard then refuses commands without keys
// in a database of which it owns no slot, because their clients expect them to reach that database.
func (o *Ownership) ByDatabase() bool { return o != nil && o.byDatabase }

// OwnsAny reports whether at least one slot is owned.
func (t *SlotTable) OwnsAny() bool { return t == nil || t.count[Owned] > 0 }

func (t *SlotTable) equal(other *SlotTable) bool {
	return t == other || t != nil && other != nil && t.state == other.state && maps.Equal(t.migration, other.migration)
}

// counted counts the states of a new table, and returns it, or nil if all slots are owned.
func (t *SlotTable) counted() *SlotTable {
	t.count = [slotStates]int{}
	for _, s := range t.state {
		t.count[s]++
	}
	if t.count[Owned] == front.Slots {
		return nil
	}
	return t
}

// Ownership returns the current slot tables. It needs no lock. They are replaced only under the exclusive lock.
func (ks *Keyspace) Ownership() *Ownership { return ks.catalog().slots }

// SlotsOf returns the current slot table of a database, which is nil if the shard owns all its slots. It needs no lock.
func (ks *Keyspace) SlotsOf(db int) *SlotTable { return ks.catalog().slots.Of(db) }

// Slots returns SlotsOf(0). Cluster mode and search indexes have only that database.
func (ks *Keyspace) Slots() *SlotTable { return ks.SlotsOf(0) }

// setOwnership installs new slot tables.
func (ks *Keyspace) setOwnership(o *Ownership) {
	ks.beforeOwnershipChange(o)
	ks.changeCatalogLocked(func(c *catalog) { c.slots = o })
}

// beforeOwnershipChange discards what has been derived from the slot tables that o replaces.
func (ks *Keyspace) beforeOwnershipChange(o *Ownership) {
	for db := range Databases {
		if o.Of(db) != ks.SlotsOf(db) {
			ks.watched.cleanSlots[db].Store(nil) // the database may get that table again, from another one
		}
	}
	ks.front.NoteAllChanged()
	ks.front.Unsettle() // invalidate cached key locations, which skip the check for hidden slots
}

// Ownership returns the slot tables as the transaction sees them.
func (tx *Tx) Ownership() *Ownership {
	if tx.view.full != nil {
		return tx.view.full.slots
	}
	return tx.ks.Ownership()
}

// OwnsAll reports whether the shard owns every slot of every database.
func (tx *Tx) OwnsAll() bool { return tx.Ownership() == nil }

// Owns reports whether the shard owns the key's slot in the selected database.
func (tx *Tx) Owns(key []byte) bool { return tx.OwnsIn(tx.DB(), key) }

// OwnsIn reports whether the shard owns the key's slot in a database.
func (tx *Tx) OwnsIn(db int, key []byte) bool {
	t := tx.Ownership().Of(db)
	return t == nil || t.state[Slot(key)] == Owned
}

// Freezes reports whether a slot of any database is frozen.
func (tx *Tx) Freezes() bool { return tx.ks.Ownership().Any(Frozen) }
