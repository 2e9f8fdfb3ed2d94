package plan

import (
	"cmp"
	"maps"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// WithNodeState returns a copy of d in which a node has another state.
func WithNodeState(d metadata.Cluster, id metadata.NodeID, state metadata.NodeState) *metadata.Cluster {
	d.Nodes = slices.Clone(d.Nodes)
	d.Node(id).State = state
	return &d
}

// UnplacedReplicas returns a shortage for each shard that lacks a replica because no node has room for it, ordered by shard.
func UnplacedReplicas(d *metadata.Cluster, sizes *SizeTable, p *Planner) (list []*Shortage) {
	allUp := !slices.ContainsFunc(d.Nodes, func(n metadata.Node) bool { return n.State != metadata.NodeUp })
	if allUp && !slices.ContainsFunc(d.Shards, func(s metadata.Shard) bool { return len(s.Replicas) < min(d.TotalReplicas(), len(d.Nodes)) }) {
		return nil
	}
	w := newPlanning(p, *d, nil, sizes)
	w.onlyRepairs = true
	w.wantedReplicas(func(s *metadata.Shard) bool { return s.Born && w.urgency(s) < 2 })
	for _, shard := range slices.Sorted(maps.Keys(w.room.blocked)) {
		if short := w.room.blocked[shard]; short != nil {
			list = append(list, short)
		}
	}
	return list
}

// ReshardPlan describes what a reshard will do, if the sizes stay as they are.
type ReshardPlan struct {
	Databases metadata.DatabaseSet `json:"databases,omitzero" doc:"Absent if the slots of all databases move"`
	Transfers []PlannedTransfer    `json:"transfers" doc:"The slots that remain to be moved, in order"`
	Add       []PlannedShard       `json:"add"`
	Remove    []uint32             `json:"remove"`
	Nodes     []PlannedNode        `json:"nodes"`
}

// PlannedTransfer is a transfer with its estimated size on disk.
type PlannedTransfer struct {
	metadata.Transfer
	Bytes int64 `json:"bytes"`
}

// PlannedShard is a shard that a reshard adds.
type PlannedShard struct {
	Shard uint32   `json:"shard"`
	Nodes []string `json:"nodes" doc:"Client addresses"`
}

// PlannedNode has the size of a node's data on disk before and after a reshard.
type PlannedNode struct {
	Node     metadata.NodeID `json:"node"`
	Client   string          `json:"client"`
	Before   int64           `json:"before"`
	After    int64           `json:"after"`
	Capacity int64           `json:"capacity,omitempty" doc:"Size of the data at which the node evicts keys or refuses writes; absent if unknown"`
}

// RehearseReshard executes the rest of the reshard on paper. It refuses if a node would run out of room on the way.
func RehearseReshard(d metadata.Cluster, sizes *SizeTable) (ReshardPlan, error) {
	plan := ReshardPlan{Transfers: []PlannedTransfer{}, Add: []PlannedShard{}, Remove: []uint32{}, Nodes: []PlannedNode{}}
	if d.Reshard == nil {
		return plan, nil
	}
	plan.Databases = d.Reshard.Databases
	if why := MissingReport(&d, sizes); why != "" {
		return plan, metadata.Refuse("%s, so the reshard cannot be planned: see larder cluster status", why)
	}
	d = d.Clone()
	slots, before := sizes.SlotSizes(&d, d.Reshard.Databases), NewRoom(&d, sizes, false)
	d.Migrations = nil // a piece in progress is planned again
	sizes = &SizeTable{Nodes: sizes.Nodes, Shards: maps.Clone(sizes.Shards)}
	for progress := true; progress; {
		var first *Shortage
		stuck := false
		progress = false
		for _, t := range d.Reshard.Transfers {
			if t.Slots = d.SlotsLeft(t); len(t.Slots) == 0 {
				continue
			}
			short, done := rehearseTransfer(&d, t, sizes, slots, &plan)
			first, stuck, progress = cmp.Or(first, short), stuck || !done, progress || done
		}
		switch {
		case progress || !stuck:
		case first == nil:
			return plan, metadata.Refuse("no node can take a new shard")
		default:
			return plan, metadata.Refuse("%s", first.Explain(&d, metadata.EvictFlag))
		}
	}
	for _, id := range d.Reshard.Remove {
		if s := d.Shard(id); s != nil && d.DatabasesOn(s).IsZero() {
			plan.Remove = append(plan.Remove, id)
			delete(sizes.Shards, id)
		}
	}
	after := NewRoom(&d, sizes, false)
	for _, n := range d.UpNodes() {
		if sizes.Nodes[n.ID] == nil {
			continue
		}
		plan.Nodes = append(plan.Nodes, PlannedNode{n.ID, n.Client, before.Used[n.ID].Disk, after.Used[n.ID].Disk, after.Usable(sizes.Nodes[n.ID], ForRepair).Disk})
	}
	return plan, nil
}

// rehearseTransfer applies a whole transfer to d and sizes if it fits, and records it in the plan. It first adds the target if needed.
func rehearseTransfer(d *metadata.Cluster, t metadata.Transfer, sizes *SizeTable, slots slotSizes, plan *ReshardPlan) (short *Shortage, done bool) {
	if t.To > d.LastShard+1 {
		return nil, false
	}
	if t.To > d.LastShard {
		nodes, short := placeNewShard(*d, sizes, slots)
		if nodes == nil {
			return short, false
		}
		*d = withNewShard(*d, nodes)
		added := PlannedShard{Shard: t.To}
		for _, id := range nodes {
			added.Nodes = append(added.Nodes, d.Node(id).Client)
		}
		plan.Add = append(plan.Add, added)
	}
	room := NewRoom(d, sizes, d.Reshard.Evict)
	if short := room.ShortageForSlots(t.From, t.To, func(node metadata.NodeID) Size { return room.peakOf([]metadata.Transfer{t}, slots, node) }, ForChoice); short != nil {
		return short, false
	}
	d.FlipSlots(&metadata.Migration{From: t.From, To: t.To, Slots: t.Slots, Databases: d.Reshard.Databases})
	size, _ := slots.Of(t.Slots)
	from, to := sizes.Shards[t.From], sizes.Shards[t.To]
	from.Size, to.Size, to.Evictable = from.minus(size), to.plus(size), from.Evictable
	sizes.Shards[t.From], sizes.Shards[t.To] = from, to
	plan.Transfers = append(plan.Transfers, PlannedTransfer{t, size.Disk})
	return nil, true
}
