package plan

import (
	"fmt"

	"github.com/larder-db/larder/cluster/metadata"
)

// Size is an amount of live data, in bytes.
type Size struct {
	Disk   int64 `json:"disk,omitempty"`
	Memory int64 `json:"memory,omitempty" doc:"Matters only on nodes that keep all data in memory"`
}

func (s Size) plus(o Size) Size    { return Size{s.Disk + o.Disk, s.Memory + o.Memory} }
func (s Size) minus(o Size) Size   { return Size{max(s.Disk-o.Disk, 0), max(s.Memory-o.Memory, 0)} }
func (s Size) atLeast(o Size) Size { return Size{max(s.Disk, o.Disk), max(s.Memory, o.Memory)} }
func (s Size) atMost(o Size) Size  { return Size{min(s.Disk, o.Disk), min(s.Memory, o.Memory)} }

func (s Size) times(factor float64) Size {
	const maxBytes = 1 << 48 // so that the sum of all slots cannot overflow
	return Size{int64(min(float64(s.Disk)*factor, maxBytes)), int64(min(float64(s.Memory)*factor, maxBytes))}
}

// NodeSizes is a node's report on its capacity and the sizes of its replicas.
type NodeSizes struct {
	Node metadata.NodeID `json:"node"`
	// Capacity is the size of the data and the log up to which the node evicts no key and refuses no write. A part that is 0 has no limit.
	Capacity Size                   `json:"capacity"`
	Log      int64                  `json:"log,omitempty"`      // the recent peak of the log's size
	Unfit    bool                   `json:"unfit,omitempty"`    // the node is stopping, or its disk is not healthy
	Archives bool                   `json:"archives,omitempty"` // the node archives the logs of the shards that it leads
	Replicas map[uint32]ReplicaSize `json:"replicas"`

	Refuses      string `json:"refuses,omitempty"`       // the limit at which the node refuses writes now
	PlainClients bool   `json:"plain_clients,omitempty"` // the node has cluster-enabled no

	Combined []metadata.DatabaseSet `json:"combined,omitempty"` // see CombinedDatabases

	// These answer SizesRequest.DatabaseStats.
	Policy         string                 `json:"policy,omitempty"` // maxmemory-policy
	DatabaseCounts map[int]DatabaseCounts `json:"database_counts,omitempty"`
}

// DatabaseCounts has a node's statistics on a database.
type DatabaseCounts struct {
	Hits        int64 `json:"hits,omitempty"`
	Misses      int64 `json:"misses,omitempty"`
	EvictedKeys int64 `json:"evicted_keys,omitempty"`

	Predicts           bool  `json:"predicts,omitempty"` // the node estimates the following
	HitsLostAtHalf     int64 `json:"hits_lost_at_half,omitempty"`
	HitsGainedAtDouble int64 `json:"hits_gained_at_double,omitempty"`
}

// Plus returns the sum of the counts of two nodes.
func (c DatabaseCounts) Plus(o DatabaseCounts) DatabaseCounts {
	return DatabaseCounts{
		Hits: c.Hits + o.Hits, Misses: c.Misses + o.Misses, EvictedKeys: c.EvictedKeys + o.EvictedKeys, Predicts: c.Predicts || o.Predicts,
		HitsLostAtHalf: c.HitsLostAtHalf + o.HitsLostAtHalf, HitsGainedAtDouble: c.HitsGainedAtDouble + o.HitsGainedAtDouble,
	}
}

// DatabaseSize is the size of a database in one replica, before compression.
type DatabaseSize struct {
	Keys      int64 `json:"keys"`
	Bytes     int64 `json:"bytes"`
	Estimated bool  `json:"estimated,omitempty"`
}

// ReplicaSize is a node's report on the data of one replica.
type ReplicaSize struct {
	Size
	Current   bool `json:"current,omitempty"` // the replica is up to date
	Leads     bool `json:"leads,omitempty"`
	Evictable bool `json:"evictable,omitempty"` // eviction can free most of the data

	Keys         int64 `json:"keys,omitempty"`
	Requests     int64 `json:"requests,omitempty"`      // per second, on this node
	LastDatabase int   `json:"last_database,omitempty"` // the highest database that has keys
	// Archived confirms a shard of SizesRequest.Archive: the leader has released all slots, and has archived its log up to there.
	Archived bool `json:"archived,omitempty"`

	// DatabaseWeights is proportional to the sizes of the databases. It is absent if only database 0 has keys.
	DatabaseWeights map[int]int64 `json:"database_weights,omitempty"`

	DatabaseSizes map[int]DatabaseSize `json:"database_sizes,omitempty"` // see SizesRequest.DatabaseStats

	Limited     LimitedDatabases `json:"limited,omitzero"`
	SlotWeights map[uint16]int64 `json:"slot_weights,omitempty"` // see SizesRequest; proportional to the slots' sizes
	Loads       ReplicaLoads     `json:"loads,omitzero"`         // see SizesRequest
}

// LimitedDatabases has the sizes that count against the limits of databases in one shard.
type LimitedDatabases struct {
	Slots map[int]int   `json:"slots,omitempty"` // by database; the number of slots that the shard served at the time
	Bytes map[int]int64 `json:"bytes,omitempty"` // by database; only sizes that are known exactly
}

// SizesRequest asks a node for its NodeSizes.
type SizesRequest struct {
	// SlotWeights asks for the weights of the slots in the shards that the node leads.
	SlotWeights bool `json:"slot_weights,omitempty"`
	// SlotLoads, if positive, asks for the loads of all replicas, and for those of that many slots of each.
	SlotLoads int `json:"slot_loads,omitempty"`
	// Databases restricts the weights and the loads of slots, unless it is empty.
	Databases metadata.DatabaseSet `json:"databases,omitzero"`
	// DatabaseStats asks for the sizes and the statistics of the databases in use.
	DatabaseStats bool `json:"database_stats,omitempty"`
	// Archive lists shards that are about to be removed. Their leaders first archive their logs, or try to for a short time.
	Archive []uint32 `json:"archive,omitempty"`
	// Limited has the latest reports of all shards. Only the meta group's leader sends it.
	Limited map[uint32]LimitedDatabases `json:"limited,omitempty"`
}

// SizeTable combines the reports of the nodes. It is the planner's input, and is not modified.
type SizeTable struct {
	Nodes  map[metadata.NodeID]*NodeSizes
	Shards map[uint32]ShardSize // lacks the shards whose size is not known
	// Pending is set while the first report of a node is expected. Placing replicas without it would waste moves.
	Pending bool
}

// ShardSize combines the reports on the replicas of a shard.
type ShardSize struct {
	ReplicaSize // of the most reliable replica, except that Size is the largest among equally reliable ones
	Measured    bool
}

// NewSizeTable combines reports. The size of a shard is that of its largest current replica. Without one, any replica counts
// that is not being copied.
func NewSizeTable(d *metadata.Cluster, reports []*NodeSizes) *SizeTable {
	t := &SizeTable{Nodes: map[metadata.NodeID]*NodeSizes{}, Shards: map[uint32]ShardSize{}}
	arriving := map[replicaID]bool{}
	for _, m := range d.Moves {
		arriving[replicaID{m.Shard, m.To}] = true
	}
	requests := map[uint32]int64{}
	for _, n := range reports {
		t.Nodes[n.Node] = n
		for id, r := range n.Replicas {
			requests[id] += r.Requests
			best := t.Shards[id]
			switch {
			case !r.Current && (best.Current || arriving[replicaID{id, n.Node}]):
				continue
			case !best.Measured || r.Current && !best.Current:
				best.ReplicaSize = r
			case r.Leads:
				r.Size = r.atLeast(best.Size)
				best.ReplicaSize = r
			default:
				best.Size = r.atLeast(best.Size)
			}
			t.Shards[id] = ShardSize{best.ReplicaSize, true}
		}
	}
	for id, s := range t.Shards {
		s.Requests = requests[id]
		t.Shards[id] = s
	}
	for i := range d.Shards {
		s := &d.Shards[i]
		if _, known := t.Shards[s.ID]; !known && !s.Born {
			t.Shards[s.ID] = ShardSize{}
		}
	}
	return t
}

// AwaitsArchive reports whether the removal of a shard could lose writes that a restore needs. The table must have been
// collected with the shard in SizesRequest.Archive.
func (t *SizeTable) AwaitsArchive(s *metadata.Shard) bool {
	archives := false
	for _, n := range t.Nodes {
		if n.Replicas[s.ID].Archived {
			return false
		}
		archives = archives || n.Archives
	}
	return archives && s.Born
}

// replicaID names the replica of a shard on a node.
type replicaID struct {
	shard uint32
	node  metadata.NodeID
}

// SlotSizes has the estimated size of each slot.
type slotSizes []Size

// shareOf returns the fraction of the replica's size that belongs to some databases.
func (r *ReplicaSize) shareOf(databases metadata.DatabaseSet) float64 {
	var part, total int64
	for db, weight := range r.DatabaseWeights {
		if total += weight; databases.Has(db) {
			part += weight
		}
	}
	switch {
	case total > 0:
		return float64(part) / float64(total)
	case databases.Has(0):
		return 1
	}
	return 0
}

// SlotSizes divides the size of some databases in each shard among its slots: by their weights if those were requested, and
// otherwise equally. The databases have one slot map. An empty set stands for all.
func (t *SizeTable) SlotSizes(d *metadata.Cluster, databases metadata.DatabaseSet) slotSizes {
	sizes := make(slotSizes, metadata.Slots)
	for i := range d.Shards {
		shard, owned := t.Shards[d.Shards[i].ID], d.SlotsIn(databases.First(), &d.Shards[i])
		share := shard.shareOf(databases.OrAll())
		weight := func(slot uint16) float64 {
			if shard.SlotWeights == nil {
				return 1
			}
			return float64(shard.SlotWeights[slot])
		}
		total := 0.0
		for slot := range metadata.SlotsIn(owned) {
			total += weight(slot)
		}
		for slot := range metadata.SlotsIn(owned) {
			sizes[slot] = shard.times(share * weight(slot) / max(total, 1))
		}
	}
	return sizes
}

// Of returns the total size of some slots, and the size of the largest one.
func (s slotSizes) Of(ranges []metadata.Range) (total, largest Size) {
	for slot := range metadata.SlotsIn(ranges) {
		total, largest = total.plus(s[slot]), largest.atLeast(s[slot])
	}
	return total, largest
}

// FormatBytes formats a size for messages.
func FormatBytes(n int64) string {
	switch {
	case n < 1e6:
		return fmt.Sprintf("%.1f kB", float64(n)/1e3)
	case n < 1e9:
		return fmt.Sprintf("%.1f MB", float64(n)/1e6)
	}
	return fmt.Sprintf("%.1f GB", float64(n)/1e9)
}

// HasPlainClients reports whether a node has cluster-enabled no.
func (t *SizeTable) HasPlainClients() bool {
	for _, n := range t.Nodes {
		if n.PlainClients {
			return true
		}
	}
	return false
}

// LastDatabase returns the highest database that has keys in some shard.
func (t *SizeTable) LastDatabase() (db int) {
	for _, s := range t.Shards {
		db = max(db, s.LastDatabase)
	}
	return db
}
