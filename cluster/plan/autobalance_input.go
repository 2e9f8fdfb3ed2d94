package plan

import (
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
	"github.com/larder-db/larder/cluster/metadata"
)

// BalanceInput is the input of package autobalance, and translates its steps back. Its sizes are those of the keys and values,
// which are exact at once after a migration, whereas the sizes on disk lag.
type BalanceInput struct {
	*autobalance.Cluster
	NodeIDs   []metadata.NodeID            // by index of Cluster.Nodes
	databases metadata.DatabaseSet         // of Cluster.Slots; empty for all
	groups    map[int]metadata.DatabaseSet // by Database.ID, which is the first of the group
	sizes     *SizeTable
	hasLoads  bool
	// DiskPerByte converts its sizes to sizes on disk.
	DiskPerByte float64
}

// BalanceRequest returns the request for the sizes that NewBalanceInput needs.
func BalanceRequest(d *metadata.Cluster) SizesRequest {
	databases, _ := d.SpreadDatabases()
	return SizesRequest{SlotWeights: true, SlotLoads: MaxSlotLoads, Databases: databases}
}

// NewBalanceInput combines the metadata and the reports of all nodes that are up. It omits the nodes that only serve reads, which the
// planner balances by themselves. movesLeaders is false if shards do not return to their preferred leaders.
func NewBalanceInput(d *metadata.Cluster, sizes *SizeTable, movesLeaders bool) *BalanceInput {
	in := &BalanceInput{sizes: sizes, DiskPerByte: sizes.diskPerByte()}
	in.Cluster = &autobalance.Cluster{NextShard: d.LastShard + 1, MaxShards: metadata.MaxShards, FixedLeaders: !movesLeaders}
	in.addNodes(d)
	var shards int
	if in.databases, shards = d.SpreadDatabases(); shards > 1 || len(d.Placements) == 0 && !in.PlainClients && sizes.LastDatabase() == 0 {
		in.addSlots(d)
	}
	retiring := d.RetiringShards()
	for i := range d.Shards {
		in.addShard(d, &d.Shards[i], slices.Contains(retiring, d.Shards[i].ID))
	}
	// The loads of a shard that is away from its preferred leader are about to move anyway.
	isAway := func(s metadata.Shard) bool {
		return sizes.Nodes[s.Replicas[0]] == nil || !sizes.Nodes[s.Replicas[0]].Replicas[s.ID].Leads
	}
	in.hasLoads = !movesLeaders || !slices.ContainsFunc(d.Shards, isAway)
	if in.hasLoads {
		for i := range d.Shards {
			in.addLoads(d, i)
		}
	}
	if d.MovesDatabases() {
		in.addDatabases(d)
	}
	return in
}

// DiskPerByte returns the ratio of the cluster's size on disk to the size of its keys and values.
func (t *SizeTable) diskPerByte() float64 {
	var total Size
	for _, s := range t.Shards {
		total = total.plus(s.Size)
	}
	if total.Disk == 0 || total.Memory == 0 {
		return 1
	}
	return float64(total.Disk) / float64(total.Memory)
}

func (in *BalanceInput) addNodes(d *metadata.Cluster) {
	const unlimited = 1 << 50
	w := newPlanning(&Planner{}, *d, nil, in.sizes)
	readers := 0
	for _, n := range d.UpNodes() {
		report := in.sizes.Nodes[n.ID]
		in.PlainClients = in.PlainClients || report.PlainClients
		if n.ReadsOnly {
			readers++
			continue
		}
		usable, capacity := w.room.Usable(report, ForChoice), float64(unlimited)
		if report.Capacity.Disk > 0 {
			capacity = float64(usable.Disk) / in.DiskPerByte
		}
		if report.Capacity.Memory > 0 {
			capacity = min(capacity, float64(usable.Memory))
		}
		in.NodeIDs = append(in.NodeIDs, n.ID)
		in.Nodes = append(in.Nodes, autobalance.Node{Name: string(n.ID), Zone: n.Zone, Capacity: max(capacity, 1), MayLead: w.mayLead(n.ID)})
	}
	in.Replicas = d.TotalReplicas() - min(readers, d.ReadReplicas)
	in.Voters = metadata.VotersOf(min(len(in.Nodes), d.ReplicationFactor))
}

func (in *BalanceInput) addSlots(d *metadata.Cluster) {
	in.Slots = make([]autobalance.Slot, metadata.Slots)
	sizes := in.sizes.SlotSizes(d, in.databases)
	for i := range d.Shards {
		for slot := range metadata.SlotsIn(d.SlotsIn(in.databases.First(), &d.Shards[i])) {
			in.Slots[slot].Shard, in.Slots[slot].Bytes = i, float64(sizes[slot].Memory)
		}
	}
	for slot := range metadata.SlotsIn(d.PinnedSlotsIn(in.databases)) {
		in.Slots[slot].Pinned = true
	}
}

func (in *BalanceInput) addShard(d *metadata.Cluster, s *metadata.Shard, retiring bool) {
	shard := autobalance.Shard{ID: s.ID, Pinned: s.Pinned, Retiring: retiring}
	for i, id := range s.Replicas {
		node := slices.Index(in.NodeIDs, id)
		if node < 0 {
			continue
		}
		shard.Nodes = append(shard.Nodes, node)
		if i < d.VotersIn(s) {
			shard.Voters++
		}
	}
	if at := slices.Index(shard.Nodes, slices.Index(in.NodeIDs, s.Leader)); at > 0 && in.FixedLeaders {
		shard.Nodes[0], shard.Nodes[at] = shard.Nodes[at], shard.Nodes[0]
	}
	size := in.sizes.Shards[s.ID]
	shard.Bytes = float64(size.Memory)
	if len(in.Slots) > 0 {
		shard.Bytes *= 1 - size.shareOf(in.databases.OrAll())
	}
	// An operator has given the shard to other databases, or to chosen slots.
	free := metadata.SubtractRanges(d.SlotsIn(in.databases.First(), s), d.PinnedSlotsIn(in.databases))
	shard.Closed = len(in.Slots) == 0 || len(free) == 0 && !d.DatabasesOn(s).IsZero() || !d.Suits(s, in.databases)
	in.Shards = append(in.Shards, shard)
}

// addLoads adds the reports on the replicas of the shard at an index. The reads of followers stay on their nodes, because the
// clients have chosen those.
func (in *BalanceInput) addLoads(d *metadata.Cluster, index int) {
	s := &d.Shards[index]
	for _, id := range s.Replicas {
		if in.sizes.Nodes[id] == nil {
			continue
		}
		r := in.sizes.Nodes[id].Replicas[s.ID]
		readsMove := in.readsFollowLeader(index, &r)
		if node := slices.Index(in.NodeIDs, id); node >= 0 && !readsMove {
			in.Nodes[node].Reads += float64(r.Loads.Total().Reads)
		}
		add := func(to *autobalance.Usage, rate RequestRate, parts int) {
			to.Writes += float64(rate.Writes) / float64(parts)
			if readsMove {
				to.Reads += float64(rate.Reads) / float64(parts)
			}
		}
		owned := d.SlotsIn(in.databases.First(), s)
		if len(in.Slots) == 0 || len(owned) == 0 {
			add(&in.Shards[index].Usage, r.Loads.Total(), 1)
			continue
		}
		add(&in.Shards[index].Usage, r.Loads.OtherDatabases, 1)
		for _, load := range r.Loads.Busiest {
			add(&in.Slots[load.Slot%metadata.Slots].Usage, load.RequestRate, 1)
		}
		count := metadata.CountSlots(owned)
		for slot := range metadata.SlotsIn(owned) {
			add(&in.Slots[slot].Usage, r.Loads.Rest, count)
		}
	}
}

// readsFollowLeader reports whether the reads of a replica count for the shard at an index, and not for the replica's node. If every
// node has a replica, no plain client's reads are forwarded to the leader.
func (in *BalanceInput) readsFollowLeader(index int, r *ReplicaSize) bool {
	return r.Leads && !(in.PlainClients && len(in.Shards[index].Nodes) == len(in.Nodes))
}

// nodeIDs translates indexes of nodes.
func (in *BalanceInput) nodeIDs(nodes []int) (ids []metadata.NodeID) {
	for _, node := range nodes {
		ids = append(ids, in.NodeIDs[node])
	}
	return ids
}

// rangesOf returns sorted slots as ranges.
func rangesOf(slots []int) []metadata.Range {
	ranges := make([]metadata.Range, len(slots))
	for i, slot := range slots {
		ranges[i] = metadata.Range{From: uint16(slot), To: uint16(slot)}
	}
	return metadata.UnionRanges(ranges, nil)
}
