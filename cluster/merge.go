package cluster

import (
	"cmp"
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
)

// A cluster that shrinks merges the shards that its remaining nodes do not need. Document.Merging lists them, and the meta group's
// leader empties them with the reshards that an operator would start. Their replicas stay on the draining nodes until then, so
// the data is copied once. A merge is optional: if it is refused, the shard's replicas move like any others.

// DrainNodes drains several nodes at once, so that no replica moves from one to another, and begins to merge shards.
type DrainNodes struct {
	Nodes []NodeID `json:"nodes"`
	Merge []uint32 `json:"merge,omitempty"`
}

// Apply implements Op.
func (o DrainNodes) Apply(d Document) (Document, error) {
	next, retiring := d, d.retiringShards()
	for _, id := range o.Nodes {
		var err error
		if next, err = (Drain{id}).Apply(next); err != nil {
			return d, err
		}
	}
	if len(o.Merge) > 0 {
		if err := d.RequireLevel(DatabaseBalanceLevel, "merging shards"); err != nil {
			return d, err
		}
		next.Merging, retiring = slices.Compact(slices.Sorted(slices.Values(slices.Concat(d.Merging, o.Merge)))), nil
	}
	if next.isBalancing() { // the merges replace the retirements that Drain has chosen
		next = next.withAutoBalance(func(b *AutoBalance) { b.Retiring = retiring })
	}
	return next, nil
}

// surplusShards returns the shards that the cluster no longer needs once some nodes have left. It returns none if that cannot be
// decided now, or the merges could not begin.
func (d Document) surplusShards(leaving []NodeID, sizes *sizeTable) []uint32 {
	if d.Reshard != nil && d.Reshard.Automatic {
		d.Reshard, d.Migrations = nil, nil // a drain cancels it
	}
	if d.Level() < DatabaseBalanceLevel || d.checkMayReshard() != nil || d.missingReport(sizes) != "" {
		return nil
	}
	before := len(d.leaderNodes())
	d = d.Clone()
	for _, id := range leaving {
		if n := d.Node(id); n != nil && n.State == NodeUp {
			n.State = NodeDraining
		}
	}
	if len(d.leaderNodes()) == before {
		return nil
	}
	var surplus []uint32
	for _, s := range slices.Backward(d.shardsByMergeCost(sizes)) {
		if s.Pinned || slices.Contains(d.Merging, s.ID) || d.needsShard(s, before, sizes) {
			continue
		}
		next := d
		next.Merging = append(slices.Clone(d.Merging), s.ID)
		if !slices.ContainsFunc(d.placementsOn(s), func(p Placement) bool { return len(next.mergeChoices(s, p, sizes, 0)) == 0 }) {
			d, surplus = next, append(surplus, s.ID)
		}
	}
	slices.Sort(surplus)
	return surplus
}

// shardsByMergeCost returns the shards that own slots, beginning with those that are best kept: they have the fewest replicas on
// draining nodes, and the most data.
func (d *Document) shardsByMergeCost(sizes *sizeTable) (shards []*Shard) {
	for i := range d.Shards {
		if !d.DatabasesOn(&d.Shards[i]).IsZero() {
			shards = append(shards, &d.Shards[i])
		}
	}
	slices.SortStableFunc(shards, func(a, b *Shard) int {
		return cmp.Or(cmp.Compare(d.drainingReplicas(a), d.drainingReplicas(b)), cmp.Compare(sizes.shards[b.ID].Disk, sizes.shards[a.ID].Disk))
	})
	return shards
}

func (d *Document) drainingReplicas(s *Shard) (count int) {
	for _, id := range s.Replicas {
		if d.Node(id).State == NodeDraining {
			count++
		}
	}
	return count
}

// placementsOn returns the slot maps in which a shard owns slots, the whole ones first.
func (d *Document) placementsOn(s *Shard) []Placement {
	list := slices.DeleteFunc(d.AllPlacements(), func(p Placement) bool { return len(p.Slots[s.ID]) == 0 })
	slices.SortStableFunc(list, func(a, b Placement) int { return cmp.Compare(len(a.Slots), len(b.Slots)) })
	return list
}

// hasSpreadSlots reports whether a shard has a part of a spread database.
func (d *Document) hasSpreadSlots(s *Shard) bool {
	return slices.ContainsFunc(d.placementsOn(s), func(p Placement) bool { return len(p.Slots) > 1 })
}

// countStaying returns how many of some shards are not being merged.
func (d *Document) countStaying(shards []uint32) int {
	return len(slices.DeleteFunc(slices.Clone(shards), func(id uint32) bool { return slices.Contains(d.Merging, id) }))
}

// needsShard reports whether the nodes that are up need a shard. They need one each, and a spread database stays spread. If there
// were more shards than nodes before, an operator has chosen their number, and it stays.
func (d *Document) needsShard(s *Shard, nodesBefore int, sizes *sizeTable) bool {
	nodes := len(d.leaderNodes())
	if d.hasSpreadSlots(s) {
		return slices.ContainsFunc(d.placementsOn(s), func(p Placement) bool {
			isPinned := overlap(p.Slots[s.ID], d.pinnedSlotsIn(p.Databases))
			return len(p.Slots) > 1 && (isPinned || len(p.Slots) > nodesBefore || d.countStaying(p.Shards()) <= max(nodes, 2))
		})
	}
	var whole []uint32
	var requests int64
	for i := range d.Shards {
		if other := &d.Shards[i]; !d.DatabasesOn(other).IsZero() && !d.hasSpreadSlots(other) {
			whole, requests = append(whole, other.ID), requests+sizes.shards[other.ID].Requests
		}
	}
	// If every node holds every shard, further ones for whole databases give no room. They still stay if a single node leaves, as
	// after its replacement, or if auto-balance might separate the databases again for their load.
	needed := nodes
	mayBeSplit := d.autoBalances() && d.movesDatabases() && requests >= autobalance.MinRequests
	if nodes <= d.ReplicationFactor && nodesBefore > nodes+1 && !mayBeSplit {
		needed = 1
	}
	return len(whole) > nodesBefore || d.countStaying(whole) <= needed
}

// mergeChoices returns the metadata after each accepted change that takes the slots of one slot map off a merging shard, the best
// first. It checks neither the room nor the traffic.
func (d Document) mergeChoices(s *Shard, p Placement, sizes *sizeTable, now int64) (choices []Document) {
	add := func(next Document, err error) {
		if err == nil && next.Reshard != nil && slices.Contains(next.Reshard.Remove, s.ID) {
			choices = append(choices, next)
		}
	}
	switch shards := d.countStaying(p.Shards()); {
	case len(p.Slots) > 1 && len(d.Placements) == 0:
		add(StartReshard{Shards: shards, Now: now}.Apply(d))
	case len(p.Slots) > 1:
		add(SpreadDatabases{Databases: p.Databases, Shards: shards, Now: now}.Apply(d))
	default:
		targets := d.shardsByMergeCost(sizes)
		slices.SortStableFunc(targets, func(a, b *Shard) int { return cmp.Compare(sizes.shards[a.ID].Disk, sizes.shards[b.ID].Disk) })
		for _, to := range targets {
			// A database that had no shard in common with a spread one does not get one.
			if !slices.Contains(d.Merging, to.ID) && d.hasSpreadSlots(to) == d.hasSpreadSlots(s) {
				add(MoveDatabases{Databases: p.Databases, To: to.ID, Now: now}.start(d))
			}
		}
	}
	return choices
}

// mayMerge reports whether the metadata allows the next merge. The shards that stay must have left the draining nodes.
func (d *Document) mayMerge() bool {
	isLeaving := func(s Shard) bool { return !slices.Contains(d.Merging, s.ID) && d.drainingReplicas(&s) > 0 }
	return len(d.Merging) > 0 && d.checkMayReshard() == nil && len(d.Moves) == 0 && !slices.ContainsFunc(d.Shards, isLeaving)
}

// nextMerge returns the first merging shard, and the slot map that leaves it next. s is nil if that shard has no slots any more.
func (d *Document) nextMerge() (s *Shard, p Placement) {
	if s = d.Shard(d.Merging[0]); s == nil || d.DatabasesOn(s).IsZero() {
		return nil, p
	}
	return s, d.placementsOn(s)[0]
}

// beginMerge starts the next reshard for the first merging shard, or returns why none fits. sizes must have the weights of the
// databases that nextMerge returns.
func (d Document) beginMerge(sizes *sizeTable, now int64) (Document, error) {
	s, p := d.nextMerge()
	err := refuse("no other shard can take %s", nameDatabases(p.Databases))
	for _, next := range d.mergeChoices(s, p, sizes, now) {
		if _, err = next.rehearseReshard(sizes); err == nil {
			return next, nil
		}
	}
	return d, err
}

// endMerge removes the first merging shard from the list.
func (d Document) endMerge() Document {
	d.Merging = append([]uint32(nil), d.Merging[1:]...)
	return d
}
