package keyspace

import "slices"

// This file has the accessors that a restore uses to finish migrations whose coordinator no longer exists.

// Migration returns the ID of the migration that froze a slot or is importing it, or 0 if there is none.
func (t *SlotTable) Migration(slot uint16) uint64 {
	if t == nil {
		return 0
	}
	return t.migration[slot]
}

// Migrations returns the IDs of the migrations that have frozen slots or are importing them, in order.
func (t *SlotTable) Migrations() (ids []uint64) {
	if t == nil {
		return nil
	}
	for _, id := range t.migration {
		if at, known := slices.BinarySearch(ids, id); !known {
			ids = slices.Insert(ids, at, id)
		}
	}
	return ids
}

// Ranges returns the slots in a state. If migration is not 0, it returns only the slots of that migration.
func (t *SlotTable) Ranges(s SlotState, migration uint64) []SlotRange {
	return SlotsWhere(func(slot uint16) bool {
		return t.State(slot) == s && (migration == 0 || t.Migration(slot) == migration)
	})
}

// SlotsWhere returns the slots for which match is true, as sorted ranges. The result is not nil.
func SlotsWhere(match func(slot uint16) bool) []SlotRange {
	list := []SlotRange{}
	for slot := range uint16(SlotCount) {
		switch n := len(list); {
		case !match(slot):
		case n > 0 && list[n-1].To+1 == slot:
			list[n-1].To = slot
		default:
			list = append(list, SlotRange{From: slot, To: slot})
		}
	}
	return list
}

// Attempt returns the highest attempt of a migration that the shard has seen, or 0 if it has seen none.
func (ks *Keyspace) Attempt(migration uint64) (attempt uint64) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	for _, m := range ks.mu.migrations {
		if m.id == migration {
			attempt = m.attempt
		}
	}
	return attempt
}

// HasStreams reports whether the shard has ever stored a stream.
func (ks *Keyspace) HasStreams() bool {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.mu.hasStreams
}

// LastMigration returns the highest migration ID that the shard has seen, or 0 if it has seen none.
func (ks *Keyspace) LastMigration() (id uint64) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	id = ks.mu.lastForgotten
	for _, m := range ks.mu.migrations {
		id = max(id, m.id)
	}
	return id
}

// Order returns, for each database, its rank in the order in which Each visits the databases. Only SWAPDB and FLUSHDB
// change it.
func (ks *Keyspace) Order() (rank [Databases]int) {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	for db, sp := range ks.mu.dbs[:Databases] {
		for _, other := range ks.mu.dbs[:Databases] {
			if other.Number < sp.Number {
				rank[db]++
			}
		}
	}
	return rank
}

// HasForeignKeys reports whether any foreign slot still has keys or nodes.
func (ks *Keyspace) HasForeignKeys() bool {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	for _, g := range ks.Ownership().Groups(AllDatabases()) {
		isEmpty := ks.slotEmptyFunc(g.Databases)
		for slot := range uint16(SlotCount) {
			if g.Table.State(slot) == Foreign && !isEmpty(slot) {
				return true
			}
		}
	}
	return false
}
