package keyspace

import (
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Before a migration commits, it compares the frozen slots of the source with the importing slots of the target. Neither shard expires
// or evicts keys in those states, so both must have exactly the same records. Nothing in this file changes the state.

// SlotTally is the number of records that a slot has in the databases of a migration. Notes count as keys.
type SlotTally struct {
	Slot        uint16
	Keys, Nodes int64
}

// talliesLocked returns the counters of the slots, in the order of the ranges.
func (ks *Keyspace) talliesLocked(databases DatabaseSet, ranges []SlotRange) (list []SlotTally) {
	for slot := range slotsOf(ranges) {
		list = append(list, SlotTally{Slot: slot})
	}
	for db, sp := range ks.mu.dbs {
		if !databases.Has(db) || sp.Len() == 0 && sp.Nodes.Len() == 0 {
			continue
		}
		for i := range list {
			t := &list[i]
			t.Keys += int64(sp.SlotLen(t.Slot))
			t.Nodes += int64(sp.Nodes.SlotLen(t.Slot))
		}
	}
	return list
}

// Tallies returns the counters of some of the export's slots, in the order of the ranges.
func (x *SlotExport) Tallies(ranges []SlotRange) []SlotTally {
	x.ks.mu.RLock()
	defer x.ks.mu.RUnlock()
	return x.ks.talliesLocked(x.databases, ranges)
}

// ImportTallies is SlotExport.Tallies for the target.
func (tx *Tx) ImportTallies(databases DatabaseSet, id, attempt uint64, ranges []SlotRange) ([]SlotTally, error) {
	if _, err := tx.ks.intactImportLocked(id, attempt); err != nil {
		return nil, err
	}
	return tx.ks.talliesLocked(databases, ranges), nil
}

// intactImportLocked returns the record of an attempt's import, if that should equal the records that it has received.
func (ks *Keyspace) intactImportLocked(id, attempt uint64) (*migration, error) {
	i := slices.IndexFunc(ks.mu.migrations, func(m migration) bool { return m.id == id })
	if i < 0 {
		return nil, ErrStale
	}
	switch m := &ks.mu.migrations[i]; {
	case m.attempt != attempt || m.importAttempt != attempt:
		return nil, ErrStale
	case m.spoiled:
		return nil, ErrSpoiled
	case len(m.pendingRemovals) > 0:
		return nil, ErrUnremoved
	default:
		return m, nil
	}
}

// Recount returns the tally of a slot by reading its records. It calls proceed before each read, and stops at its error.
func (x *SlotExport) Recount(slot uint16, proceed func() error) (SlotTally, error) {
	t := SlotTally{Slot: slot}
	for space := range exportSpaces {
		if !x.databases.Has(space / 2) {
			continue
		}
		count := &t.Keys
		if space%2 == 1 {
			count = &t.Nodes
		}
		err := x.tx.readSlot(space, slot, false, func(list []scannedEntry) error {
			x.ks.mu.RLock()
			defer x.ks.mu.RUnlock()
			for i := range list {
				if space%2 == 0 || !x.isDeadNode(&list[i]) {
					*count++
				}
			}
			return proceed()
		})
		if err != nil {
			return t, err
		}
	}
	return t, nil
}

// Digest returns the sum of the hashes of a slot's records, in the form in which the export sends them. It calls proceed with the size
// of each record, and stops at its error.
func (x *SlotExport) Digest(slot uint16, proceed func(size int) error) (sum uint64, err error) {
	x.ks.mu.RLock()
	spaces := x.ks.spacesOfSlotLocked(x.databases, slot)
	x.ks.mu.RUnlock()
	for _, space := range spaces {
		err := x.tx.readSlot(space, slot, true, func(list []scannedEntry) error {
			x.ks.mu.RLock()
			defer x.ks.mu.RUnlock()
			for i := range list {
				if s, ok := x.recordOf(space/2, space%2 == 1, &list[i]); ok {
					sum += s.digest()
				}
				if err := proceed(len(list[i].key) + len(list[i].entry.Value)); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return 0, err
		}
	}
	return sum, nil
}

// ImportDigest returns the sum of SlotExport.Digest over some slots of the target. It reads all their records.
func (tx *Tx) ImportDigest(databases DatabaseSet, id, attempt uint64, ranges []SlotRange) (sum uint64, err error) {
	m, err := tx.ks.intactImportLocked(id, attempt)
	if err != nil {
		return 0, err
	}
	for slot := range slotsOf(ranges) {
		for _, space := range tx.ks.spacesOfSlotLocked(databases, slot) {
			err := tx.readSlot(space, slot, true, func(list []scannedEntry) error {
				for i := range list {
					sum += tx.ks.importedDigestLocked(m, space, &list[i])
				}
				return nil
			})
			if err != nil {
				return 0, err
			}
		}
	}
	return sum, nil
}

// importedDigestLocked returns the digest of the record from which an entry was imported, or 0 for a node of a deleted collection.
func (ks *Keyspace) importedDigestLocked(m *migration, space int, r *scannedEntry) uint64 {
	s := slotRecord{kind: recordKey, db: space / 2, key: r.key, item: itemOf(r.entry)}
	switch at := r.position; {
	case space%2 == 0:
		if n := s.collectionNumber(); n > 0 {
			s.item.Value = collection.WithNumber(s.item.Value, n-m.numberOffset)
		}
	case ks.isDeadNodeLocked(at.Namespace, at.Slot, at.Hash):
		return 0
	default:
		s.kind, s.slot, s.hash = recordNode, at.Slot, at.Hash-m.numberOffset<<value.NodeBits
	}
	return s.digest()
}

// digest returns the hash of a record that has no recency.
func (s *slotRecord) digest() uint64 { return xxh3.Hash(s.append(nil)) }

// spacesOfSlotLocked returns the namespaces of some databases that have records in a slot, numbered as in exportPosition.
func (ks *Keyspace) spacesOfSlotLocked(databases DatabaseSet, slot uint16) (spaces []int) {
	for space := range exportSpaces {
		if databases.Has(space/2) && ks.spaceAtLocked(DigestPosition{Space: space}).SlotLen(slot) > 0 {
			spaces = append(spaces, space)
		}
	}
	return spaces
}

// readSlot calls visit with the existing records of one slot of a namespace, in bounded steps.
func (tx *Tx) readSlot(space int, slot uint16, values bool, visit func([]scannedEntry) error) error {
	namespace := func() *front.Space { return tx.ks.spaceAtLocked(DigestPosition{Space: space}) }
	for hash, step := uint64(0), 1; ; step = min(4*step, exportStep) { // a step may reach into later slots, and most slots are small
		list, to, err := tx.readRange(namespace, slot, hash, step, step, values)
		if err != nil {
			return err
		}
		list = slices.DeleteFunc(list, func(r scannedEntry) bool { return r.absent || r.position.Slot != slot })
		if err := visit(list); err != nil || to.Slot != slot {
			return err
		}
		hash = to.Hash
	}
}
