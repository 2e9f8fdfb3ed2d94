package keyspace

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/front"
)

// The slots section of the encoded state consists of uvarints:
//
//	the table of database 0, as runs of slots with the same state and migration: length, state, migration
//	from version 15: Ownership.ByDatabase; the number of other tables, then for each: its databases as two masks, and its runs
//	highest ID of a forgotten migration
//	number of migrations, then for each:
//	  id, attempt, importAttempt, appliedEntries, numberOffset, flags (1: spoiled, 2: sealed),
//	  number of pending removals, then for each: database, slot, collection number
//
// States before version 3 lack this section, and own all slots.

// append encodes the table as runs.
func (t *SlotTable) append(b []byte) []byte {
	for from := 0; from < front.Slots; {
		to := from + 1
		s, id := t.State(uint16(from)), t.Migration(uint16(from))
		for to < front.Slots && t.State(uint16(to)) == s && t.Migration(uint16(to)) == id {
			to++
		}
		b = appendNumbers(b, uint64(to-from), uint64(s), id)
		from = to
	}
	return b
}

// appendSlots encodes the slots section of the state.
func (t *checkpointState) appendSlots(b []byte, version byte) []byte {
	groups := t.slots.Groups(AllDatabases())
	b = groups[0].Table.append(b)
	if version > stateWithOneSlotTable {
		byDatabase := uint64(0)
		if t.slots.ByDatabase() {
			byDatabase = 1
		}
		b = appendNumbers(b, byDatabase, uint64(len(groups)-1))
		for _, g := range groups[1:] {
			b = g.Table.append(appendNumbers(b, g.Databases.low, g.Databases.high))
		}
	}
	b = appendNumbers(b, t.lastForgotten, uint64(len(t.migrations)))
	for _, m := range t.migrations {
		flags := uint64(0)
		if m.spoiled {
			flags |= 1
		}
		if m.sealed {
			flags |= 2
		}
		b = appendNumbers(b, m.id, m.attempt, m.importAttempt, m.appliedEntries, m.numberOffset, flags, uint64(len(m.pendingRemovals)))
		for _, g := range m.pendingRemovals {
			b = appendNumbers(b, uint64(g.db), uint64(g.slot), g.number)
		}
	}
	return b
}

func appendNumbers(b []byte, list ...uint64) []byte {
	for _, n := range list {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// cloneMigrations returns a deep copy of list.
func cloneMigrations(list []migration) []migration {
	out := slices.Clone(list)
	for i := range out {
		out[i].pendingRemovals = slices.Clone(out[i].pendingRemovals)
	}
	return out
}

// slotTable decodes the output of SlotTable.append.
func (r *stateReader) slotTable() *SlotTable {
	t := &SlotTable{}
	for from := 0; from < front.Slots; {
		n, s, id := r.uvarint(), r.uvarint(), r.uvarint()
		if r.ok = r.ok && n > 0 && n <= uint64(front.Slots-from) && s < slotStates; !r.ok {
			return nil
		}
		for range n {
			t.state[from] = SlotState(s)
			t.setMigration(uint16(from), SlotState(s), id)
			from++
		}
	}
	return t.counted()
}

// decodeSlots decodes the output of appendSlots, installs the migrations, and returns the slot tables.
func (ks *Keyspace) decodeSlots(r *stateReader, version byte) (*Ownership, error) {
	groups, byDatabase := []SlotGroup{{AllDatabases(), r.slotTable()}}, false
	if version > stateWithOneSlotTable {
		byDatabase = r.uvarint() > 0
		for n := r.uvarint(); n > 0 && r.ok; n-- {
			databases := DatabaseSet{r.uvarint(), r.uvarint()}
			r.ok = r.ok && !databases.IsZero() && !databases.Has(0) && databases.Minus(groups[0].Databases).IsZero()
			groups[0].Databases = groups[0].Databases.Minus(databases)
			groups = append(groups, SlotGroup{databases, r.slotTable()})
		}
	}
	if !r.ok {
		return nil, fmt.Errorf("%w: bad states of slots", ErrState)
	}
	ks.mu.lastForgotten = r.uvarint()
	ks.mu.migrations = nil
	for n := r.uvarint(); n > 0; n-- {
		m := migration{id: r.uvarint(), attempt: r.uvarint(), importAttempt: r.uvarint(), appliedEntries: r.uvarint(), numberOffset: r.uvarint()}
		flags := r.uvarint()
		m.spoiled, m.sealed = flags&1 != 0, flags&2 != 0
		for n := r.uvarint(); n > 0 && r.ok; n-- {
			g := deletedCollection{db: int(r.uvarint()), slot: uint16(r.uvarint()), number: r.uvarint()}
			if g.db < 0 || g.db >= Databases || g.slot >= front.Slots {
				r.ok = false
			}
			m.pendingRemovals = append(m.pendingRemovals, g)
		}
		if !r.ok {
			break
		}
		ks.mu.migrations = append(ks.mu.migrations, m)
	}
	if !r.ok {
		return nil, fmt.Errorf("%w: bad migrations", ErrState)
	}
	isImport := func(m migration) bool { return m.importAttempt != 0 }
	ks.hasImported.Store(ks.mu.lastForgotten != 0 || slices.ContainsFunc(ks.mu.migrations, isImport))
	return newOwnership(groups, byDatabase), nil
}
