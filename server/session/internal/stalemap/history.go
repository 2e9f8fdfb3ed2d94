// Package stalemap has the state with which a node in cluster mode serves clients whose slot map is outdated. Leaders and slots move
// between running nodes, and not all client libraries recover from that by themselves.
//
//	History      which slots the node has lost, and whether to a new master
//	Pipeline     which commands of a client may be forwarded in place of MOVED
//	Outages      the shards to which a loop forwards nothing
//	ScanScopes   the slots that the iterations of SCAN must cover
//
// Invariant: a command is never forwarded while the client may still be repeating an earlier one on the same slot.
package stalemap

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/node"
)

// Epoch is a point in a History.
type Epoch struct {
	changes   uint32 // how often the node's slots have changed
	handovers uint32 // how often some of them have moved to a node that was not a master
}

// History records how a node loses slots. It is safe for concurrent use.
type History struct {
	changes, handovers atomic.Uint32 // see Epoch; they change only under mu
	mu                 struct {
		lock.Leaf
		last *node.ClusterMap // nil before the first observation
		// heldUntil has for each slot the value of changes after the node has last lost it, stillHeld, or 0. It is nil if last is.
		heldUntil []uint32
	}
}

const stillHeld = 1<<32 - 1

// Now returns the epoch of the latest observation.
func (h *History) Now() Epoch { return Epoch{h.changes.Load(), h.handovers.Load()} }

// Observe compares the current map with the previous one.
func (h *History) Observe(m *node.ClusterMap) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.observeLocked(m)
}

func (h *History) observeLocked(m *node.ClusterMap) {
	last := h.mu.last
	if last == m {
		return
	}
	h.mu.last = m
	before, after := ownSlots(last), ownSlots(m)
	if last == nil {
		h.mu.heldUntil = make([]uint32, keyspace.SlotCount)
	} else if hasLostSlotsToNewMaster(last, m) {
		h.handovers.Add(1)
	}
	if !slices.Equal(before, after) {
		h.markLocked(before, h.changes.Add(1))
		h.markLocked(after, stillHeld)
	}
}

func (h *History) markLocked(ranges []cluster.Range, until uint32) {
	for _, r := range ranges {
		for slot := int(r.From); slot <= int(r.To); slot++ {
			h.mu.heldUntil[slot] = until
		}
	}
}

// ownSlots returns the slots whose master is the map's own node. m may be nil.
func ownSlots(m *node.ClusterMap) (ranges []cluster.Range) {
	if m == nil {
		return nil
	}
	for _, sh := range m.Shards {
		if sh.Leader == m.Self {
			ranges = append(ranges, sh.Slots...)
		}
	}
	return ranges
}

func hasLostSlotsToNewMaster(before, after *node.ClusterMap) bool {
	wasMaster, own := map[string]bool{}, ownSlots(before)
	for _, sh := range before.Shards {
		if len(sh.Slots) > 0 {
			wasMaster[sh.Leader] = true
		}
	}
	wasOwn := func(a cluster.Range) bool {
		return slices.ContainsFunc(own, func(b cluster.Range) bool { return a.From <= b.To && b.From <= a.To })
	}
	return slices.ContainsFunc(after.Shards, func(sh node.ClusterShard) bool {
		return !wasMaster[sh.Leader] && slices.ContainsFunc(sh.Slots, wasOwn)
	})
}

// HasHeld reports whether the node has been the master of a slot at some time since an epoch. current is called for the current map
// only if the observations so far do not show that.
func (h *History) HasHeld(slot int, since Epoch, current func() *node.ClusterMap) bool {
	if h.isKnownToHaveHeld(slot, since) {
		return true
	}
	h.Observe(current())
	return h.isKnownToHaveHeld(slot, since)
}

func (h *History) isKnownToHaveHeld(slot int, since Epoch) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.last != nil && h.mu.heldUntil[slot] > since.changes
}

// TakeHandover reports whether the node has lost slots to a new master since known. It does so once for each change, by advancing
// that part of known. m is the current map.
func (h *History) TakeHandover(known *Epoch, m *node.ClusterMap) bool {
	h.Observe(m)
	before := known.handovers
	known.handovers = h.handovers.Load()
	return known.handovers != before
}
