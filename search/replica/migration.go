package replica

import (
	"slices"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/index"
)

// The documents of a slot are indexed while it is importing, and removed after it has left. In both periods the slot is
// hidden, and queries neither see its documents nor wait for its scan.

// hiddenSlots returns the importing and foreign slots of a table, or nil if there are none.
func hiddenSlots(table *keyspace.SlotTable) *index.Slots {
	if !table.Any(keyspace.Importing) && !table.Any(keyspace.Foreign) {
		return nil
	}
	hidden := new(index.Slots)
	for slot := range keyspace.SlotCount {
		state := table.State(uint16(slot))
		hidden.Set(slot, slot+1, state == keyspace.Importing || state == keyspace.Foreign)
	}
	return hidden
}

// followSlots hides the slots that the shard does not serve, and schedules the scans of slots that have changed. It must
// precede the updates of a batch.
func (x *indexer) followSlots(b *index.Batch, c *changes) error {
	x.keys.RLock() // an entry notifies the queue before it replaces the table
	table := x.keys.Slots()
	x.keys.RUnlock()
	if table != x.slotTable {
		hidden := hiddenSlots(table)
		if hidden.Without(x.hidden) != nil || x.hidden.Without(hidden) != nil {
			x.hidden, x.scans = hidden, nil // other slots may be more urgent now
		}
		x.slotTable = table
	}
	for i, ix := range b.Indexes() {
		if ix.Hidden() != x.hidden {
			if err := b.Hide(i, x.hidden); err != nil {
				return err
			}
		}
		if c.slots == nil {
			continue
		}
		b.MarkSlots(i, c.slots)
		if at := x.scans[ix.Number()]; at != nil {
			at.redo = at.redo.Union(c.slots)
		}
	}
	return nil
}

// ScansSlots reports whether the indexer has slots left to scan, and is making progress. A migration to the shard waits
// for it, so that queries need not.
func (r *Replica) ScansSlots() bool {
	s := r.store.Load()
	if s == nil || r.stalled() || r.options.DiskFull() {
		return false
	}
	return r.indexed.Load() < r.queue.lastSlotChange.Load() || slices.ContainsFunc(s.Indexes(), func(x *index.Index) bool { return x.Unscanned != nil })
}

// stalled reports whether the indexer has made no progress for stallTimeout.
func (r *Replica) stalled() bool {
	return time.Since(r.opened)-time.Duration(r.lastProgress.Load()) > stallTimeout
}
