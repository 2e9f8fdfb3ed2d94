package session

import (
	"context"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
)

// A flush covers the slots that the node serves when the command begins, and fails if one of them leaves before its turn.
// It also fails on a node that has just ceased to be a master, because the client's list of masters is then outdated.

const (
	// formerMasterTime is how long clients may still take a node for a master after it has lost its shards.
	formerMasterTime    = time.Minute
	leadingPollInterval = 250 * time.Millisecond
)

// TrackLeading records when the node has last led a shard, until ctx ends.
func (h *Host) TrackLeading(ctx context.Context) {
	for range node.Every(ctx, leadingPollInterval, nil) {
		if len(h.Node.Routing.Load().Led()) > 0 {
			h.lastLed.Store(max(int64(node.Monotonic()), 1))
		}
	}
}

// ledRecently reports whether the node has led a shard within formerMasterTime.
func (h *Host) ledRecently() bool {
	at := time.Duration(h.lastLed.Load())
	return at != 0 && node.Monotonic()-at < formerMasterTime
}

// listedSlots returns the slots whose keys any of the shards lists.
func listedSlots(shards []*node.Shard) *slotSet {
	tables := make([]*keyspace.SlotTable, len(shards))
	for i, sh := range shards {
		tables[i] = sh.Engine.Keys().Slots()
	}
	return newSlotSet(func(slot int) bool {
		return slices.ContainsFunc(tables, func(t *keyspace.SlotTable) bool { return isListed(t.State(uint16(slot))) })
	})
}

// noteFlushed removes a shard's slots from f.unflushed, given its slot tables before and after it has applied the flush.
func (f *fanOutRun) noteFlushed(before, after *keyspace.SlotTable) {
	f.unflushed = newSlotSet(func(slot int) bool {
		return f.unflushed.has(slot) && !(isListed(before.State(uint16(slot))) && isListed(after.State(uint16(slot))))
	})
}
