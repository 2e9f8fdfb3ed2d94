package node

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/slotstats"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// FlushSlotSamples adds an event loop's samples to the node's estimates of each slot's load.
func (n *Node) FlushSlotSamples(s *slotstats.Sampler) {
	s.Flush(n.evictor.SlotLoads(), process.Uptime())
}

// SlotCounters returns the counters of CLUSTER SLOT-STATS.
func (n *Node) SlotCounters() *slotstats.Counters { return &n.slotCounters }

// SlotReport returns the replica's estimates for the slots of some databases.
func (sh *Shard) SlotReport(databases keyspace.DatabaseSet) slotstats.Report {
	return sh.eviction.SlotReport(databases)
}

// SlotWeights estimates the size of each slot of some databases.
func (sh *Shard) SlotWeights(databases keyspace.DatabaseSet) []int64 {
	return sh.eviction.SlotWeights(databases)
}
