// Package stalemap has the state with which a node in cluster mode deals with clients whose slot map is outdated. Leaders and slots
// move between running nodes, so clients do not get the lost connection by which they learn of most failovers in Redis.
//
//	History        the former slot maps, and which slots the node has lost
//	Redirections   whether a client keeps its map although it gets MOVED
//	ScanScopes     the slots that the iterations of SCAN must cover
package stalemap

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/clustering/membership"
)

// maxFormerMaps limits the maps that a History keeps. Each takes 32 KiB.
const maxFormerMaps = 16

// Epoch is a point in a History.
type Epoch struct {
	changes    uint32 // how often any slot has changed its master
	ownChanges uint32 // how often the node has gained or lost slots
	handovers  uint32 // how often it has lost some to a node that was not a master
}

// master identifies a node within a History.
type master uint16

const (
	noMaster master = iota
	self
)

// slotMap has the master of each slot.
type slotMap [keyspace.SlotCount]master

// formerMap is a map that was replaced by the change with the number until.
type formerMap struct {
	masters *slotMap
	until   uint32
}

// History records how slots change their masters. It is safe for concurrent use.
type History struct {
	now atomic.Pointer[Epoch] // nil before the first change; it changes only under mu
	mu  struct {
		lock.Leaf
		last    *membership.ClusterMap // nil before the first observation
		masters map[string]master      // by node ID
		current *slotMap               // of last
		former  []formerMap            // oldest first
		// lostAt has for each slot the number of the change by which the node has last lost it, or 0. It is nil until a loss.
		lostAt []uint32
	}
}

// Now returns the epoch of the latest observation.
func (h *History) Now() Epoch {
	if now := h.now.Load(); now != nil {
		return *now
	}
	return Epoch{}
}

// Observe compares the map that current returns with the previous one.
func (h *History) Observe(current func() *membership.ClusterMap) {
	for done := false; !done; {
		before, m := h.now.Load(), current()
		h.mu.Lock()
		done = h.now.Load() == before // otherwise m may be older than the map that another goroutine has observed
		if done && h.mu.last != m {
			h.observeLocked(m)
		}
		h.mu.Unlock()
	}
}

func (h *History) observeLocked(m *membership.ClusterMap) {
	before, after := h.mu.current, h.slotMapLocked(m)
	h.mu.last, h.mu.current = m, after
	if before == nil || *before == *after {
		return
	}
	now := h.Now()
	now.changes++
	wasMaster := make([]bool, len(h.mu.masters)+1)
	for _, x := range before {
		wasMaster[x] = true
	}
	isOwnChange, isHandover := false, false
	for slot, was := range before {
		is := after[slot]
		if was == is || was != self && is != self {
			continue
		}
		isOwnChange = true
		if was == self {
			if h.mu.lostAt == nil {
				h.mu.lostAt = make([]uint32, keyspace.SlotCount)
			}
			h.mu.lostAt[slot] = now.changes
			isHandover = isHandover || !wasMaster[is]
		}
	}
	if isOwnChange {
		now.ownChanges++
	}
	if isHandover {
		now.handovers++
	}
	if len(h.mu.former) == maxFormerMaps {
		h.mu.former = slices.Delete(h.mu.former, 0, 1)
	}
	h.mu.former = append(h.mu.former, formerMap{before, now.changes})
	h.now.Store(&now)
}

// slotMapLocked returns the masters of the slots in m.
func (h *History) slotMapLocked(m *membership.ClusterMap) *slotMap {
	if h.mu.masters == nil {
		h.mu.masters = map[string]master{m.Self: self}
	}
	result := new(slotMap)
	for _, sh := range m.Shards {
		x, known := h.mu.masters[sh.Leader]
		if !known && sh.Leader != "" {
			x = master(len(h.mu.masters) + 1)
			h.mu.masters[sh.Leader] = x
		}
		for _, r := range sh.Slots {
			for slot := int(r.From); slot <= int(r.To); slot++ {
				result[slot] = x
			}
		}
	}
	return result
}

// HasLost reports whether the node has lost a slot since an epoch, and has not regained it.
func (h *History) HasLost(slot int, since Epoch) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.lostAt != nil && h.mu.lostAt[slot] > since.changes && h.mu.current[slot] != self
}

// IsMaster reports whether the node has slots.
func (h *History) IsMaster() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.last != nil && slices.ContainsFunc(h.mu.last.Shards, func(sh membership.ClusterShard) bool {
		return sh.Leader == h.mu.last.Self && len(sh.Slots) > 0
	})
}

// FollowsFormerMap reports whether a pipeline on slots looks as if it was routed by a map that has been replaced since an epoch: all
// its slots had one master then, and some have another master now. A pipeline that a program sends to every master does not.
func (h *History) FollowsFormerMap(slots []uint16, since Epoch) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, former := range h.mu.former {
		x := former.masters[slots[0]]
		differs := func(in *slotMap) bool {
			return slices.ContainsFunc(slots, func(slot uint16) bool { return in[slot] != x })
		}
		if former.until > since.changes && x != noMaster && !differs(former.masters) && differs(h.mu.current) {
			return true
		}
	}
	return false
}

// TakeHandover reports whether the node has lost slots to a new master since known. It does so once for each change, by advancing
// that part of known.
func (h *History) TakeHandover(known *Epoch) bool {
	before := known.handovers
	known.handovers = h.Now().handovers
	return known.handovers != before
}
