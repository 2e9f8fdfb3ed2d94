package keyspace

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/front"
)

// The slots section of the encoded state consists of uvarints:
//
//	runs of slots with the same state and migration, covering all slots: length, state, migration
//	highest ID of a forgotten migration
//	number of migrations, then for each:
//	  id, attempt, importAttempt, appliedEntries, numberOffset, flags (1: spoiled, 2: sealed),
//	  number of pending removals, then for each: database, slot, collection number
//
// States before version 3 lack this section, and own all slots.

// appendSlots encodes the slots section of the state.
func (t *checkpointState) appendSlots(b []byte) []byte {
	for from := 0; from < front.Slots; {
		to := from + 1
		s, id := t.slots.State(uint16(from)), t.slots.migrationOf(uint16(from))
		for to < front.Slots && t.slots.State(uint16(to)) == s && t.slots.migrationOf(uint16(to)) == id {
			to++
		}
		b = appendNumbers(b, uint64(to-from), uint64(s), id)
		from = to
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

func (t *SlotTable) migrationOf(slot uint16) uint64 {
	if t == nil {
		return 0
	}
	return t.migration[slot]
}

// cloneMigrations returns a deep copy of list.
func cloneMigrations(list []migration) []migration {
	out := slices.Clone(list)
	for i := range out {
		out[i].pendingRemovals = slices.Clone(out[i].pendingRemovals)
	}
	return out
}

// decodeSlots decodes the output of appendSlots, and installs the slot table and the migrations.
func (ks *Keyspace) decodeSlots(r *stateReader) error {
	t := &SlotTable{}
	for from := 0; from < front.Slots; {
		n, s, id := r.uvarint(), r.uvarint(), r.uvarint()
		if !r.ok || n == 0 || n > uint64(front.Slots-from) || s >= slotStates {
			return fmt.Errorf("%w: bad states of slots", ErrState)
		}
		for range n {
			t.state[from] = SlotState(s)
			t.setMigration(uint16(from), SlotState(s), id)
			from++
		}
	}
	ks.setSlots(t)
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
		return fmt.Errorf("%w: bad migrations", ErrState)
	}
	return nil
}
