package keyspace

import (
	"fmt"

	"github.com/larder-db/larder/engine/front"
)

// emptyingCursor is the position at which EmptySlotsIn resumes within a slot, so that it does not rescan the tombstones
// before it. It is only a hint, and not part of the replicated state.
type emptyingCursor struct {
	space uint32
	slot  uint16
	hash  uint64
}

// usedSpace is a namespace of keys that is not empty, and its slot table.
type usedSpace struct {
	*front.Space
	slots *SlotTable
}

// EmptySlotsIn removes about limit keys and nodes from slots that are foreign, or importing for migration id. From
// rangeDropLevel, it removes several times as many keys (emptying_ranges.go). It returns the number removed,
// which is 0 once the slots are empty. Which ones it removes depends only on the replicated state.
//
// The large collections of a foreign slot are complete, so their nodes are reclaimed like those of any deleted
// collection. Those of an importing slot may lack nodes, so each node is removed individually. An importing slot may
// only be emptied of an earlier attempt's data: a delayed request must not remove anything from the current import.
func (tx *Tx) EmptySlotsIn(databases DatabaseSet, id, attempt uint64, ranges []SlotRange, limit int) (n int, err error) {
	tx.beforeWrite()
	m, err := tx.ks.registerAttemptLocked(id, attempt)
	if err != nil {
		return 0, err
	}
	o := tx.ks.Ownership()
	for _, g := range o.Groups(databases) {
		for slot := range slotsOf(ranges) {
			if s := g.Table.State(slot); s != Foreign && (s != Importing || g.Table.migration[slot] != id || m.importAttempt == attempt) {
				return 0, fmt.Errorf("%w: slot %d is %v", ErrSlotState, slot, s)
			}
		}
	}
	m.sealed = false
	defer tx.ks.resetImportsIfEmptyLocked()
	tx.ks.forgetClaims(databases, ranges)
	var used []usedSpace // usually only a few databases are in use
	for db, sp := range tx.ks.mu.dbs {
		if databases.Has(db) && sp.Len()+sp.Nodes.Len() > 0 {
			used = append(used, usedSpace{sp, o.Of(db)})
		}
	}
	if tx.level >= rangeDropLevel {
		if n = tx.dropKeyRanges(used, ranges, rangeDropFactor*limit); n > 0 || tx.err != nil {
			return n, nil
		}
	}
	for slot := range slotsOf(ranges) {
		for _, sp := range used {
			n += tx.removeFromSlot(sp.Space, slot, limit-n, sp.slots.State(slot) == Foreign)
			n += tx.removeFromSlot(sp.Nodes, slot, limit-n, false)
			if n >= limit || tx.err != nil {
				return n, nil
			}
		}
	}
	return n, nil
}

// removeFromSlot removes up to limit keys or nodes from one slot of sp, and returns the number removed. If withNodes is
// set, removing a key also abandons the nodes of its collection.
func (tx *Tx) removeFromSlot(sp *front.Space, slot uint16, limit int, withNodes bool) (n int) {
	if sp.SlotLen(slot) == 0 { // leave the cursor where the last step ended
		return 0
	}
	at := &tx.ks.mu.emptyingCursor
	if at.space != sp.Number || at.slot != slot {
		*at = emptyingCursor{space: sp.Number, slot: slot}
	}
	for n < limit && sp.SlotLen(slot) > 0 && tx.err == nil {
		count := min(limit-n, int(sp.SlotLen(slot))) // a longer range would extend into the next slots
		list, to, err := tx.readRange(func() *front.Space { return sp }, slot, at.hash, count, count, false)
		if err != nil {
			tx.fail(err)
			return n
		}
		for _, s := range list {
			if s.position.Slot != slot || n >= limit {
				break
			}
			if s.absent || sp.OfNodes() && tx.ks.isDeadNodeLocked(sp.Number, slot, s.position.Hash) {
				continue
			}
			l := tx.ks.front.Find(sp, slot, s.position.Hash, s.key)
			if tx.ensureLoaded(&l); tx.err == nil && withNodes && l.Known() {
				tx.ks.abandonNodesLocked(&l)
			}
			tx.removeRaw(l)
			n++
			at.hash = s.position.Hash
		}
		if n >= limit || to.Slot != slot {
			return n
		}
		at.hash = to.Hash
	}
	return n
}
