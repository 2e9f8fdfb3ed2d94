package plan

import (
	"cmp"
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
	"github.com/larder-db/larder/cluster/metadata"
)

// SurplusShards returns the shards that the cluster no longer needs once some nodes have left. It returns none if that cannot be
// decided now, or the merges could not begin.
func SurplusShards(d metadata.Cluster, leaving []metadata.NodeID, sizes *SizeTable) []uint32 {
	if d.Reshard != nil && d.Reshard.Automatic {
		d.Reshard, d.Migrations = nil, nil // a drain cancels it
	}
	if d.CheckMayReshard() != nil || MissingReport(&d, sizes) != "" {
		return nil
	}
	before := len(d.LeaderNodes())
	d = d.Clone()
	for _, id := range leaving {
		if n := d.Node(id); n != nil && n.State == metadata.NodeUp {
			n.State = metadata.NodeDraining
		}
	}
	if len(d.LeaderNodes()) == before {
		return nil
	}
	var surplus []uint32
	for _, s := range slices.Backward(shardsByMergeCost(&d, sizes)) {
		if s.Pinned || slices.Contains(d.Merging, s.ID) || needsShard(&d, s, before, sizes) {
			continue
		}
		next := d
		next.Merging = append(slices.Clone(d.Merging), s.ID)
		if !slices.ContainsFunc(placementsOn(&d, s), func(p metadata.Placement) bool { return len(mergeChoices(next, s, p, sizes, 0)) == 0 }) {
			d, surplus = next, append(surplus, s.ID)
		}
	}
	slices.Sort(surplus)
	return surplus
}

// shardsByMergeCost returns the shards that own slots, beginning with those that are best kept: they have the fewest replicas on
// draining nodes, and the most data.
func shardsByMergeCost(d *metadata.Cluster, sizes *SizeTable) (shards []*metadata.Shard) {
	for i := range d.Shards {
		if !d.DatabasesOn(&d.Shards[i]).IsZero() {
			shards = append(shards, &d.Shards[i])
		}
	}
	slices.SortStableFunc(shards, func(a, b *metadata.Shard) int {
		return cmp.Or(cmp.Compare(drainingReplicas(d, a), drainingReplicas(d, b)), cmp.Compare(sizes.Shards[b.ID].Disk, sizes.Shards[a.ID].Disk))
	})
	return shards
}

func drainingReplicas(d *metadata.Cluster, s *metadata.Shard) (count int) {
	for _, id := range s.Replicas {
		if d.Node(id).State == metadata.NodeDraining {
			count++
		}
	}
	return count
}

// placementsOn returns the slot maps in which a shard owns slots, the whole ones first.
func placementsOn(d *metadata.Cluster, s *metadata.Shard) []metadata.Placement {
	list := slices.DeleteFunc(d.AllPlacements(), func(p metadata.Placement) bool { return len(p.Slots[s.ID]) == 0 })
	slices.SortStableFunc(list, func(a, b metadata.Placement) int { return cmp.Compare(len(a.Slots), len(b.Slots)) })
	return list
}

// hasSpreadSlots reports whether a shard has a part of a spread database.
func hasSpreadSlots(d *metadata.Cluster, s *metadata.Shard) bool {
	return slices.ContainsFunc(placementsOn(d, s), func(p metadata.Placement) bool { return len(p.Slots) > 1 })
}

// countStaying returns how many of some shards are not being merged.
func countStaying(d *metadata.Cluster, shards []uint32) int {
	return len(slices.DeleteFunc(slices.Clone(shards), func(id uint32) bool { return slices.Contains(d.Merging, id) }))
}

// needsShard reports whether the nodes that are up need a shard. They need one each, and a spread database stays spread. If there
// were more shards than nodes before, an operator has chosen their number, and it stays.
func needsShard(d *metadata.Cluster, s *metadata.Shard, nodesBefore int, sizes *SizeTable) bool {
	nodes := len(d.LeaderNodes())
	if hasSpreadSlots(d, s) {
		return slices.ContainsFunc(placementsOn(d, s), func(p metadata.Placement) bool {
			isPinned := metadata.RangesOverlap(p.Slots[s.ID], d.PinnedSlotsIn(p.Databases))
			return len(p.Slots) > 1 && (isPinned || len(p.Slots) > nodesBefore || countStaying(d, p.Shards()) <= max(nodes, 2))
		})
	}
	var whole []uint32
	var requests int64
	for i := range d.Shards {
		if other := &d.Shards[i]; !d.DatabasesOn(other).IsZero() && !hasSpreadSlots(d, other) {
			whole, requests = append(whole, other.ID), requests+sizes.Shards[other.ID].Requests
		}
	}
	// If every node holds every shard, further ones for whole databases give no room. They still stay if a single node leaves, as
	// after its replacement, or if auto-balance might separate the databases again for their load.
	needed := nodes
	mayBeSplit := d.AutoBalances() && d.MovesDatabases() && requests >= autobalance.MinRequests
	if nodes <= d.ReplicationFactor && nodesBefore > nodes+1 && !mayBeSplit {
		needed = 1
	}
	return len(whole) > nodesBefore || countStaying(d, whole) <= needed
}

// mergeChoices returns the metadata after each accepted change that takes the slots of one slot map off a merging shard, the best
// first. It checks neither the room nor the traffic.
func mergeChoices(d metadata.Cluster, s *metadata.Shard, p metadata.Placement, sizes *SizeTable, now int64) (choices []metadata.Cluster) {
	add := func(next metadata.Cluster, err error) {
		if err == nil && next.Reshard != nil && slices.Contains(next.Reshard.Remove, s.ID) {
			choices = append(choices, next)
		}
	}
	switch shards := countStaying(&d, p.Shards()); {
	case len(p.Slots) > 1 && len(d.Placements) == 0:
		add(metadata.StartReshard{Shards: shards, Now: now}.Apply(d))
	case len(p.Slots) > 1:
		add(metadata.SpreadDatabases{Databases: p.Databases, Shards: shards, Now: now}.Apply(d))
	default:
		targets := shardsByMergeCost(&d, sizes)
		slices.SortStableFunc(targets, func(a, b *metadata.Shard) int { return cmp.Compare(sizes.Shards[a.ID].Disk, sizes.Shards[b.ID].Disk) })
		for _, to := range targets {
			// A database that had no shard in common with a spread one does not get one.
			if !slices.Contains(d.Merging, to.ID) && hasSpreadSlots(&d, to) == hasSpreadSlots(&d, s) {
				add(metadata.MoveDatabases{Databases: p.Databases, To: to.ID, Now: now}.Start(d))
			}
		}
	}
	return choices
}

// MayMerge reports whether the metadata allows the next merge. The shards that stay must have left the draining nodes.
func MayMerge(d *metadata.Cluster) bool {
	isLeaving := func(s metadata.Shard) bool { return !slices.Contains(d.Merging, s.ID) && drainingReplicas(d, &s) > 0 }
	return len(d.Merging) > 0 && d.CheckMayReshard() == nil && len(d.Moves) == 0 && !slices.ContainsFunc(d.Shards, isLeaving)
}

// NextMerge returns the first merging shard, and the slot map that leaves it next. s is nil if that shard has no slots any more.
func NextMerge(d *metadata.Cluster) (s *metadata.Shard, p metadata.Placement) {
	if s = d.Shard(d.Merging[0]); s == nil || d.DatabasesOn(s).IsZero() {
		return nil, p
	}
	return s, placementsOn(d, s)[0]
}

// BeginMerge starts the next reshard for the first merging shard, or returns why none fits. sizes must have the weights of the
// databases that NextMerge returns.
func BeginMerge(d metadata.Cluster, sizes *SizeTable, now int64) (metadata.Cluster, error) {
	s, p := NextMerge(&d)
	err := metadata.Refuse("no other shard can take %s", metadata.NameDatabases(p.Databases))
	for _, next := range mergeChoices(d, s, p, sizes, now) {
		if _, err = RehearseReshard(next, sizes); err == nil {
			return next, nil
		}
	}
	return d, err
}

// EndMerge removes the first merging shard from the list.
func EndMerge(d metadata.Cluster) metadata.Cluster {
	d.Merging = append([]uint32(nil), d.Merging[1:]...)
	return d
}
