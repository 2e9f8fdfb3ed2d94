package session

import (
	"context"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/node"
)

// A client flushes a cluster by flushing each master. It misses slots that move from a master that it has not reached yet
// to one that it has passed, or that its list lacks. A node therefore remembers the slots that it has served.

const (
	// formerMasterTime is how long clients may still take a node for the master of slots that it has lost.
	formerMasterTime   = time.Minute
	servedPollInterval = 250 * time.Millisecond
)

// flushInterrupted is the error of the first flush after a node has lost some of its slots.
const flushInterrupted = "ERR slots of this node have just moved to another node: get the list of masters again, and flush all of them"

// servedSlots remembers the slots that the node has served within formerMasterTime.
type servedSlots struct {
	mu struct {
		lock.Leaf
		list    []servedRanges
		lastLed time.Duration // see node.Monotonic; 0 if the node has never led a shard
	}
}

// servedRanges are the slots of a shard as of the last poll at which the node led it with these slots.
type servedRanges struct {
	slots []cluster.Range
	at    time.Duration
}

// TrackServedSlots records the slots that the node serves, until ctx ends.
func (h *Host) TrackServedSlots(ctx context.Context, topology node.Topology) {
	before := topology.Map()
	for range node.Every(ctx, servedPollInterval, nil) {
		after := topology.Map()
		h.served.note(after, node.Monotonic())
		for _, s := range before.Shards {
			if after != before && s.Leads(before.Self) && h.isEmpty(s.ID) { // as in a new cluster, whose leaders are being spread
				h.served.forget(s.Slots)
			}
		}
		before = after
	}
}

// ForgetFormerSlots drops the record of the slots that the node no longer serves.
func (h *Host) ForgetFormerSlots() { h.served.takeLoss(h.Topology.Map()) }

// isEmpty reports whether the node has a replica of the shard, and that has no keys. It may wait for a long log entry.
func (h *Host) isEmpty(shard uint32) bool {
	sh := h.Node.Shard(shard)
	if sh == nil || !sh.Use() {
		return false
	}
	defer sh.Unuse()
	return sh.Engine.Keys().Len(0) == 0
}

// note records the slots that the node serves in a map.
func (s *servedSlots) note(m *node.ClusterMap, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.list = slices.DeleteFunc(s.mu.list, func(r servedRanges) bool { return now-r.at >= formerMasterTime })
	for _, shard := range m.Shards {
		if shard.Leads(m.Self) {
			s.forgetLocked(shard.Slots)
			s.mu.list, s.mu.lastLed = append(s.mu.list, servedRanges{shard.Slots, now}), max(now, 1)
		}
	}
}

// forget drops the record of a shard's slots.
func (s *servedSlots) forget(slots []cluster.Range) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(slots)
}

func (s *servedSlots) forgetLocked(slots []cluster.Range) {
	s.mu.list = slices.DeleteFunc(s.mu.list, func(r servedRanges) bool { return slices.Equal(r.slots, slots) })
}

// ledRecently reports whether the node has led a shard within formerMasterTime.
func (s *servedSlots) ledRecently(now time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.lastLed != 0 && now-s.mu.lastLed < formerMasterTime
}

// takeLoss reports whether the node has recently served slots that it does not serve in a map. It reports each loss once,
// so that the client's next round over the masters succeeds.
func (s *servedSlots) takeLoss(m *node.ClusterMap) bool {
	var serves [cluster.Slots]bool
	for _, shard := range m.Shards {
		for _, r := range shard.Slots {
			for slot := r.From; slot <= r.To; slot++ {
				serves[slot] = shard.Leads(m.Self)
			}
		}
	}
	isLost := func(r cluster.Range) bool { return slices.Contains(serves[r.From:r.To+1], false) }
	s.mu.Lock()
	defer s.mu.Unlock()
	count := len(s.mu.list)
	s.mu.list = slices.DeleteFunc(s.mu.list, func(r servedRanges) bool { return slices.ContainsFunc(r.slots, isLost) })
	return len(s.mu.list) < count
}
