package plan

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// ReshardInputs is what a step of a reshard observes.
type ReshardInputs struct {
	Sizes         *SizeTable // for ReshardRequest, and measured since the last piece has ended
	BackupPending bool
	Now           int64 // Unix milliseconds
}

// ReshardRequest returns the request for the sizes that StepReshard needs.
func ReshardRequest(d *metadata.Cluster) SizesRequest {
	if moved, total := d.ReshardProgress(); moved == total {
		return SizesRequest{Archive: d.Reshard.Remove}
	}
	return SizesRequest{SlotWeights: true, Databases: d.Reshard.Databases}
}

// StepReshard returns the metadata after the next step of its reshard. If the step is not possible now, it returns d and the reason.
// The reason is "" if the reshard is paused or a piece is in progress.
func StepReshard(d metadata.Cluster, in ReshardInputs) (next metadata.Cluster, wait string) {
	r := d.Reshard
	if r == nil || r.Paused || len(d.Migrations) > 0 {
		return d, ""
	}
	if moved, total := d.ReshardProgress(); moved == total || r.Canceled {
		return endReshard(d, in)
	}
	if newShardIsLost(&d, in.Sizes) {
		return abandonNewShard(d), ""
	}
	if wait := pendingRepair(&d); wait != "" && r.Automatic {
		return d, wait
	}
	if in.BackupPending {
		return d, "waits for a backup"
	}
	if wait := MissingReport(&d, in.Sizes); wait != "" {
		return d, wait
	}
	slots, room := in.Sizes.SlotSizes(&d, r.Databases), NewRoom(&d, in.Sizes, r.Evict)
	var first *Shortage
	triedToAdd := false
	for _, t := range r.Transfers {
		left, to := d.SlotsLeft(t), d.Shard(t.To)
		var short *Shortage
		switch {
		case len(left) == 0:
		case to == nil && (t.To != d.LastShard+1 || triedToAdd):
		case to == nil:
			var nodes []metadata.NodeID
			if nodes, short = placeNewShard(d, in.Sizes, slots); nodes != nil {
				next = withNewShard(d, nodes[:1])
				return next.WithReshard(func(r *metadata.Reshard) { r.Nodes = nodes }), ""
			}
			triedToAdd = true
		case !to.Born || d.ActiveMove(to.ID) != nil || !to.Pinned && len(to.Replicas) < min(d.ReplicationFactor, len(d.UpNodes())):
			return d, fmt.Sprintf("waits for the replicas of shard %d", to.ID)
		default:
			limit := pieceLimit(in.Sizes, to.Replicas)
			if t.IsWhole() {
				limit = Size{math.MaxInt64, math.MaxInt64}
			}
			piece, size := slots.firstPiece(left, limit, math.Ldexp(1, r.Caution))
			if short = room.ShortageForSlots(t.From, t.To, func(metadata.NodeID) Size { return size }, ForChoice); short == nil {
				return startPiece(d, metadata.MigrateSlots{From: t.From, To: t.To, Slots: piece, Now: in.Now})
			}
		}
		first = cmp.Or(first, short)
	}
	if first == nil {
		return d, "waits for a node that can take a new shard"
	}
	if r.Automatic {
		return d, first.Describe(&d)
	}
	return d, first.Explain(&d, r.Command()+" "+metadata.EvictFlag)
}

// MissingReport describes a node or a shard whose size is not known, or returns "". It ignores a node without replicas
// if enough others report, because new shards avoid it.
func MissingReport(d *metadata.Cluster, sizes *SizeTable) string {
	reporting := slices.DeleteFunc(d.UpNodes(), func(n metadata.Node) bool { return n.ReadsOnly || sizes.Nodes[n.ID] == nil })
	for _, n := range d.UpNodes() {
		holds := func(s metadata.Shard) bool { return slices.Contains(s.Replicas, n.ID) }
		if sizes.Nodes[n.ID] == nil && (sizes.Pending || len(reporting) < d.ReplicationFactor || slices.ContainsFunc(d.Shards, holds)) {
			return fmt.Sprintf("node %s does not report its free space", n.Client)
		}
	}
	for _, s := range d.Shards {
		if s.Born && !d.DatabasesOn(&s).IsZero() && !sizes.Shards[s.ID].Leads {
			return fmt.Sprintf("shard %d has no leader", s.ID)
		}
	}
	return ""
}

// startPiece starts a migration of the reshard.
func startPiece(d metadata.Cluster, o metadata.MigrateSlots) (next metadata.Cluster, wait string) {
	next, err := o.Start(d, d.Reshard.Databases)
	if err != nil {
		return d, err.Error()
	}
	return next.WithReshard(func(r *metadata.Reshard) { r.Piece, r.Caution = d.NextID, max(r.Caution-1, 0) }), ""
}

// GuardPiece cancels the piece that is being copied if it is about to overfill a node. The estimate of a slot is too low if
// its values are much larger than the others.
func GuardPiece(d metadata.Cluster, sizes *SizeTable) metadata.Cluster {
	if d.Reshard == nil {
		return d
	}
	m := d.Migration(d.Reshard.Piece)
	if m == nil || m.State != metadata.MigrationCopying {
		return d
	}
	measured := d
	measured.Migrations = nil // the sizes include what has arrived
	if NewRoom(&measured, sizes, d.Reshard.Evict).ShortageForSlots(m.From, m.To, func(metadata.NodeID) Size { return Size{} }, ForRunning) == nil {
		return d
	}
	return d.WithReshard(func(r *metadata.Reshard) { r.Caution = min(r.Caution+2, metadata.MaxCaution) }).CancelPiece()
}

// endReshard removes the shards that the reshard has left without slots, and its record. A removed shard's log is lost, so that
// waits until the archive has the last migration.
func endReshard(d metadata.Cluster, in ReshardInputs) (next metadata.Cluster, wait string) {
	r := d.Reshard
	next = d.Clone()
	for _, s := range d.Shards {
		if !d.DatabasesOn(&s).IsZero() || s.ID < r.FirstNew && (r.Canceled || !slices.Contains(r.Remove, s.ID)) {
			continue
		}
		if !r.Canceled && in.Sizes.AwaitsArchive(&s) {
			return d, fmt.Sprintf("waits until shard %d has a leader that has archived its log", s.ID)
		}
		next.DropShard(s.ID)
	}
	next.Reshard = nil
	return next, ""
}

// newShardIsLost reports whether the shard that the reshard has added last is still empty, has no leader, and has lost its
// founder, which was its only voter at first.
func newShardIsLost(d *metadata.Cluster, sizes *SizeTable) bool {
	s := d.Shard(d.LastShard)
	if s == nil || s.ID < d.Reshard.FirstNew || !d.DatabasesOn(s).IsZero() || sizes.Shards[s.ID].Leads {
		return false
	}
	founder := d.Node(s.Founder)
	return founder != nil && founder.State == metadata.NodeGone
}

// abandonNewShard removes that shard, and gives its transfers to the next one. Another founder for the same ID would create a
// second Raft group if the first founder returned.
func abandonNewShard(d metadata.Cluster) metadata.Cluster {
	d = d.Clone()
	d.DropShard(d.LastShard)
	return d.WithReshard(func(r *metadata.Reshard) {
		r.Transfers, r.Nodes = slices.Clone(r.Transfers), nil
		for i := range r.Transfers {
			if r.Transfers[i].To >= d.LastShard {
				r.Transfers[i].To++
			}
		}
	})
}

// withNewShard returns a copy of d with another shard for the reshard, which has no slots.
func withNewShard(d metadata.Cluster, replicas []metadata.NodeID) metadata.Cluster {
	d.LastShard++
	s := metadata.Shard{ID: d.LastShard, Slots: []metadata.Range{}, Replicas: slices.Clone(replicas), OmitsKeys: d.MayOmit(d.Reshard.Databases)}
	if len(replicas) > 0 {
		s.Founder = replicas[0]
	}
	d.Shards = append(slices.Clip(d.Shards), s)
	return d
}

// chosenReplicas returns the nodes that the reshard has chosen for a shard that has only its founder so far, or nil.
func chosenReplicas(d *metadata.Cluster, s *metadata.Shard) []metadata.NodeID {
	r := d.Reshard
	if r == nil || s.ID != d.LastShard || s.ID < r.FirstNew || len(s.Replicas) > 1 || !d.DatabasesOn(s).IsZero() || len(r.Nodes) > d.TotalReplicas() {
		return nil
	}
	if slices.ContainsFunc(r.Nodes, func(id metadata.NodeID) bool { n := d.Node(id); return n == nil || n.State != metadata.NodeUp }) {
		return nil
	}
	return slices.Clone(r.Nodes)
}

// placeNewShard chooses the nodes for the next shard that the reshard adds. They have room for all of its slots now, and the least
// load at the end of the reshard. If there are too few, it returns nil and, if it is known, the shortage.
func placeNewShard(d metadata.Cluster, sizes *SizeTable, slots slotSizes) ([]metadata.NodeID, *Shortage) {
	d = withNewShard(d, nil)
	id := d.LastShard
	final, incoming := map[uint32]int64{}, []metadata.Transfer(nil)
	for _, t := range d.Reshard.Transfers {
		size, _ := slots.Of(d.SlotsLeft(t))
		final[t.From], final[t.To] = final[t.From]-size.Disk, final[t.To]+size.Disk
		if t.To == id {
			incoming = append(incoming, t)
		}
	}
	sizes = sizes.WithShard(id, ShardSize{ReplicaSize{Evictable: sizes.Shards[incoming[0].From].Evictable}, true})
	w := newPlanning(&Planner{EvictForReplicas: d.Reshard.Evict}, d, nil, sizes)
	w.weights = shardWeights(&d, func(shard uint32) int64 { return max(sizes.Shards[shard].Disk+final[shard], 0) })
	w.room.newShard = id
	w.room.newShardNeeds = func(node metadata.NodeID) Size { return w.room.peakOf(incoming, slots, node) }
	if planned := plannedReplicas(&d, id); planned != nil {
		for _, node := range planned {
			if lack := w.room.LackForReplica(node, id, ForChoice); lack != (Size{}) {
				return nil, &Shortage{Node: node, Shard: id, Lack: lack}
			}
		}
		return planned, nil
	}
	nodes := w.wantedReplicas(func(s *metadata.Shard) bool { return s.ID == id })[id]
	if w.room.isBlocked(id) || len(nodes) == 0 {
		return nil, w.room.blocked[id]
	}
	w.readersLast(nodes)
	return nodes, nil
}

// WithShard returns a copy of the table in which a shard has another size.
func (t *SizeTable) WithShard(id uint32, size ShardSize) *SizeTable {
	next := *t
	next.Shards = maps.Clone(t.Shards)
	next.Shards[id] = size
	return &next
}

// peakOf returns the most room that some transfers take on a node of their target. If the node also holds the source, each piece
// is dropped there before the next arrives.
func (r *room) peakOf(transfers []metadata.Transfer, slots slotSizes, node metadata.NodeID) Size {
	var lasting, passing Size
	for _, t := range transfers {
		total, largest := slots.Of(t.Slots)
		if slices.Contains(r.holders[t.From], node) && !t.IsWhole() {
			passing = passing.atLeast(total.atMost(pieceLimit(r.sizes, []metadata.NodeID{node}).atLeast(largest)))
		} else {
			lasting = lasting.plus(total)
		}
	}
	return lasting.plus(passing)
}

// pieceLimit returns the size of the pieces that some nodes receive.
func pieceLimit(sizes *SizeTable, nodes []metadata.NodeID) Size {
	limit := Size{metadata.MaxPieceBytes, math.MaxInt64}
	for _, id := range nodes {
		if n := sizes.Nodes[id]; n != nil {
			limit = limit.atMost(Size{cmp.Or(n.Capacity.Disk/metadata.PieceDivisor, limit.Disk), cmp.Or(n.Capacity.Memory/metadata.PieceDivisor, limit.Memory)})
		}
	}
	return limit
}

// firstPiece returns the first slots of some ranges up to a limit, at least one, and their size. Sizes are multiplied by factor.
func (s slotSizes) firstPiece(ranges []metadata.Range, limit Size, factor float64) (piece []metadata.Range, size Size) {
	count := 0
	for slot := range metadata.SlotsIn(ranges) {
		grown := size.plus(s[slot].times(factor))
		if count > 0 && grown != grown.atMost(limit.atLeast(size)) {
			break
		}
		count, size = count+1, grown
	}
	piece, _ = metadata.SplitRanges(ranges, count)
	return piece, size
}
