package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
)

// A reshard proceeds in steps that are pure functions of the metadata and of fresh reports, so any leader of the meta group can
// take the next one. A step adds a shard, starts the migration of a piece, or removes the emptied shards and ends the reshard.
// Each new shard is filled before the next is placed, so the room that it frees on the old nodes is available to the later ones.

const (
	// A piece has at most maxPieceBytes, and 1/pieceDivisor of the capacity of each node that receives it, unless it is one slot.
	// That bounds the work that an election wastes, the delay of a backup, and the room for the second copy.
	maxPieceBytes = 512 << 20
	pieceDivisor  = 16

	maxCaution = 30

	evictFlag = "--evict"
)

// reshardInputs is what a step of a reshard observes.
type reshardInputs struct {
	sizes         *sizeTable // for reshardRequest, and measured since the last piece has ended
	backupPending bool
	now           int64 // Unix milliseconds
}

// reshardRequest returns the request for the sizes that stepReshard needs.
func (d *Document) reshardRequest() SizesRequest {
	if moved, total := d.reshardProgress(); moved == total {
		return SizesRequest{Archive: d.Reshard.Remove}
	}
	return SizesRequest{SlotWeights: true, Databases: d.Reshard.Databases}
}

// stepReshard returns the metadata after the next step of its reshard. If the step is not possible now, it returns d and the reason.
// The reason is "" if the reshard is paused or a piece is in progress.
func (d Document) stepReshard(in reshardInputs) (next Document, wait string) {
	r := d.Reshard
	if r == nil || r.Paused || len(d.Migrations) > 0 {
		return d, ""
	}
	if moved, total := d.reshardProgress(); moved == total || r.Canceled {
		return d.endReshard(in)
	}
	if d.newShardIsLost(in.sizes) {
		return d.abandonNewShard(), ""
	}
	if wait := d.pendingRepair(); wait != "" && r.Automatic {
		return d, wait
	}
	if in.backupPending {
		return d, "waits for a backup"
	}
	if wait := d.missingReport(in.sizes); wait != "" {
		return d, wait
	}
	slots, room := in.sizes.slotSizes(&d, r.Databases), newRoom(&d, in.sizes, r.Evict)
	var first *shortage
	triedToAdd := false
	for _, t := range r.Transfers {
		left, to := d.slotsLeft(t), d.Shard(t.To)
		var short *shortage
		switch {
		case len(left) == 0:
		case to == nil && (t.To != d.LastShard+1 || triedToAdd):
		case to == nil:
			var nodes []NodeID
			if nodes, short = d.placeNewShard(in.sizes, slots); nodes != nil {
				next = d.withNewShard(nodes[:1])
				return next.withReshard(func(r *Reshard) { r.Nodes = nodes }), ""
			}
			triedToAdd = true
		case !to.Born || d.activeMove(to.ID) != nil || !to.Pinned && len(to.Replicas) < min(d.ReplicationFactor, len(d.upNodes())):
			return d, fmt.Sprintf("waits for the replicas of shard %d", to.ID)
		default:
			limit := pieceLimit(in.sizes, to.Replicas)
			if t.isWhole() {
				limit = Size{math.MaxInt64, math.MaxInt64}
			}
			piece, size := slots.firstPiece(left, limit, math.Ldexp(1, r.Caution))
			if short = room.shortageForSlots(t.From, t.To, func(NodeID) Size { return size }, forChoice); short == nil {
				return d.startPiece(MigrateSlots{From: t.From, To: t.To, Slots: piece, Now: in.now})
			}
		}
		first = cmp.Or(first, short)
	}
	if first == nil {
		return d, "waits for a node that can take a new shard"
	}
	if r.Automatic {
		return d, first.describe(&d)
	}
	return d, first.explain(&d, r.command()+" "+evictFlag)
}

// missingReport describes a node or a shard whose size is not known, or returns "". It ignores a node without replicas
// if enough others report, because new shards avoid it.
func (d *Document) missingReport(sizes *sizeTable) string {
	reporting := slices.DeleteFunc(d.upNodes(), func(n Node) bool { return n.ReadsOnly || sizes.nodes[n.ID] == nil })
	for _, n := range d.upNodes() {
		holds := func(s Shard) bool { return slices.Contains(s.Replicas, n.ID) }
		if sizes.nodes[n.ID] == nil && (sizes.pending || len(reporting) < d.ReplicationFactor || slices.ContainsFunc(d.Shards, holds)) {
			return fmt.Sprintf("node %s does not report its free space", n.Client)
		}
	}
	for _, s := range d.Shards {
		if s.Born && !d.DatabasesOn(&s).IsZero() && !sizes.shards[s.ID].Leads {
			return fmt.Sprintf("shard %d has no leader", s.ID)
		}
	}
	return ""
}

// startPiece starts a migration of the reshard.
func (d Document) startPiece(o MigrateSlots) (next Document, wait string) {
	next, err := o.start(d, d.Reshard.Databases)
	if err != nil {
		return d, err.Error()
	}
	return next.withReshard(func(r *Reshard) { r.Piece, r.Caution = d.NextID, max(r.Caution-1, 0) }), ""
}

// guardPiece cancels the piece that is being copied if it is about to overfill a node. The estimate of a slot is too low if
// its values are much larger than the others.
func (d Document) guardPiece(sizes *sizeTable) Document {
	if d.Reshard == nil {
		return d
	}
	m := d.Migration(d.Reshard.Piece)
	if m == nil || m.State != MigrationCopying {
		return d
	}
	measured := d
	measured.Migrations = nil // the sizes include what has arrived
	if newRoom(&measured, sizes, d.Reshard.Evict).shortageForSlots(m.From, m.To, func(NodeID) Size { return Size{} }, forRunning) == nil {
		return d
	}
	return d.withReshard(func(r *Reshard) { r.Caution = min(r.Caution+2, maxCaution) }).cancelPiece()
}

// endReshard removes the shards that the reshard has left without slots, and its record. A removed shard's log is lost, so that
// waits until the archive has the last migration.
func (d Document) endReshard(in reshardInputs) (next Document, wait string) {
	r := d.Reshard
	next = d.Clone()
	for _, s := range d.Shards {
		if !d.DatabasesOn(&s).IsZero() || s.ID < r.FirstNew && (r.Canceled || !slices.Contains(r.Remove, s.ID)) {
			continue
		}
		if !r.Canceled && in.sizes.awaitsArchive(&s) {
			return d, fmt.Sprintf("waits until shard %d has a leader that has archived its log", s.ID)
		}
		next.dropShard(s.ID)
	}
	next.Reshard = nil
	return next, ""
}

// newShardIsLost reports whether the shard that the reshard has added last is still empty, has no leader, and has lost its
// founder, which was its only voter at first.
func (d *Document) newShardIsLost(sizes *sizeTable) bool {
	s := d.Shard(d.LastShard)
	if s == nil || s.ID < d.Reshard.FirstNew || !d.DatabasesOn(s).IsZero() || sizes.shards[s.ID].Leads {
		return false
	}
	founder := d.Node(s.Founder)
	return founder != nil && founder.State == NodeGone
}

// abandonNewShard removes that shard, and gives its transfers to the next one. Another founder for the same ID would create a
// second Raft group if the first founder returned.
func (d Document) abandonNewShard() Document {
	d = d.Clone()
	d.dropShard(d.LastShard)
	return d.withReshard(func(r *Reshard) {
		r.Transfers, r.Nodes = slices.Clone(r.Transfers), nil
		for i := range r.Transfers {
			if r.Transfers[i].To >= d.LastShard {
				r.Transfers[i].To++
			}
		}
	})
}

// withNewShard returns a copy of d with another shard for the reshard, which has no slots.
func (d Document) withNewShard(replicas []NodeID) Document {
	d.LastShard++
	s := Shard{ID: d.LastShard, Slots: []Range{}, Replicas: slices.Clone(replicas), OmitsKeys: d.mayOmit(d.Reshard.Databases)}
	if len(replicas) > 0 {
		s.Founder = replicas[0]
	}
	d.Shards = append(slices.Clip(d.Shards), s)
	return d
}

// chosenReplicas returns the nodes that the reshard has chosen for a shard that has only its founder so far, or nil.
func (d *Document) chosenReplicas(s *Shard) []NodeID {
	r := d.Reshard
	if r == nil || s.ID != d.LastShard || s.ID < r.FirstNew || len(s.Replicas) > 1 || !d.DatabasesOn(s).IsZero() || len(r.Nodes) > d.totalReplicas() {
		return nil
	}
	if slices.ContainsFunc(r.Nodes, func(id NodeID) bool { n := d.Node(id); return n == nil || n.State != NodeUp }) {
		return nil
	}
	return slices.Clone(r.Nodes)
}

// placeNewShard chooses the nodes for the next shard that the reshard adds. They have room for all of its slots now, and the least
// load at the end of the reshard. If there are too few, it returns nil and, if it is known, the shortage.
func (d Document) placeNewShard(sizes *sizeTable, slots slotSizes) ([]NodeID, *shortage) {
	d = d.withNewShard(nil)
	id := d.LastShard
	final, incoming := map[uint32]int64{}, []Transfer(nil)
	for _, t := range d.Reshard.Transfers {
		size, _ := slots.of(d.slotsLeft(t))
		final[t.From], final[t.To] = final[t.From]-size.Disk, final[t.To]+size.Disk
		if t.To == id {
			incoming = append(incoming, t)
		}
	}
	sizes = sizes.withShard(id, shardSize{ReplicaSize{Evictable: sizes.shards[incoming[0].From].Evictable}, true})
	w := newPlanning(&Planner{evictForReplicas: d.Reshard.Evict}, d, nil, sizes)
	w.weights = shardWeights(&d, func(shard uint32) int64 { return max(sizes.shards[shard].Disk+final[shard], 0) })
	w.room.newShard = id
	w.room.newShardNeeds = func(node NodeID) Size { return w.room.peakOf(incoming, slots, node) }
	if planned := d.plannedReplicas(id); planned != nil {
		for _, node := range planned {
			if lack := w.room.lackForReplica(node, id, forChoice); lack != (Size{}) {
				return nil, &shortage{node: node, shard: id, lack: lack}
			}
		}
		return planned, nil
	}
	nodes := w.wantedReplicas(func(s *Shard) bool { return s.ID == id })[id]
	if w.room.isBlocked(id) || len(nodes) == 0 {
		return nil, w.room.blocked[id]
	}
	w.readersLast(nodes)
	return nodes, nil
}

// withShard returns a copy of the table in which a shard has another size.
func (t *sizeTable) withShard(id uint32, size shardSize) *sizeTable {
	next := *t
	next.shards = maps.Clone(t.shards)
	next.shards[id] = size
	return &next
}

// peakOf returns the most room that some transfers take on a node of their target. If the node also holds the source, each piece
// is dropped there before the next arrives.
func (r *room) peakOf(transfers []Transfer, slots slotSizes, node NodeID) Size {
	var lasting, passing Size
	for _, t := range transfers {
		total, largest := slots.of(t.Slots)
		if slices.Contains(r.holders[t.From], node) && !t.isWhole() {
			passing = passing.atLeast(total.atMost(pieceLimit(r.sizes, []NodeID{node}).atLeast(largest)))
		} else {
			lasting = lasting.plus(total)
		}
	}
	return lasting.plus(passing)
}

// pieceLimit returns the size of the pieces that some nodes receive.
func pieceLimit(sizes *sizeTable, nodes []NodeID) Size {
	limit := Size{maxPieceBytes, math.MaxInt64}
	for _, id := range nodes {
		if n := sizes.nodes[id]; n != nil {
			limit = limit.atMost(Size{cmp.Or(n.Capacity.Disk/pieceDivisor, limit.Disk), cmp.Or(n.Capacity.Memory/pieceDivisor, limit.Memory)})
		}
	}
	return limit
}

// firstPiece returns the first slots of some ranges up to a limit, at least one, and their size. Sizes are multiplied by factor.
func (s slotSizes) firstPiece(ranges []Range, limit Size, factor float64) (piece []Range, size Size) {
	count := 0
	for slot := range slotsIn(ranges) {
		grown := size.plus(s[slot].times(factor))
		if count > 0 && grown != grown.atMost(limit.atLeast(size)) {
			break
		}
		count, size = count+1, grown
	}
	piece, _ = splitRanges(ranges, count)
	return piece, size
}

// ReshardPlan describes what a reshard will do, if the sizes stay as they are.
type ReshardPlan struct {
	Databases DatabaseSet       `json:"databases,omitzero" doc:"Absent if the slots of all databases move"`
	Transfers []PlannedTransfer `json:"transfers" doc:"The slots that remain to be moved, in order"`
	Add       []PlannedShard    `json:"add"`
	Remove    []uint32          `json:"remove"`
	Nodes     []PlannedNode     `json:"nodes"`
}

// PlannedTransfer is a transfer with its estimated size on disk.
type PlannedTransfer struct {
	Transfer
	Bytes int64 `json:"bytes"`
}

// PlannedShard is a shard that a reshard adds.
type PlannedShard struct {
	Shard uint32   `json:"shard"`
	Nodes []string `json:"nodes" doc:"Client addresses"`
}

// PlannedNode has the size of a node's data on disk before and after a reshard.
type PlannedNode struct {
	Node     NodeID `json:"node"`
	Client   string `json:"client"`
	Before   int64  `json:"before"`
	After    int64  `json:"after"`
	Capacity int64  `json:"capacity,omitempty" doc:"Size of the data at which the node evicts keys or refuses writes; absent if unknown"`
}

// rehearseReshard executes the rest of the reshard on paper. It refuses if a node would run out of room on the way.
func (d Document) rehearseReshard(sizes *sizeTable) (ReshardPlan, error) {
	plan := ReshardPlan{Transfers: []PlannedTransfer{}, Add: []PlannedShard{}, Remove: []uint32{}, Nodes: []PlannedNode{}}
	if d.Reshard == nil {
		return plan, nil
	}
	plan.Databases = d.Reshard.Databases
	if why := d.missingReport(sizes); why != "" {
		return plan, refuse("%s, so the reshard cannot be planned: see larder cluster status", why)
	}
	d = d.Clone()
	slots, before := sizes.slotSizes(&d, d.Reshard.Databases), newRoom(&d, sizes, false)
	d.Migrations = nil // a piece in progress is planned again
	sizes = &sizeTable{nodes: sizes.nodes, shards: maps.Clone(sizes.shards)}
	for progress := true; progress; {
		var first *shortage
		stuck := false
		progress = false
		for _, t := range d.Reshard.Transfers {
			if t.Slots = d.slotsLeft(t); len(t.Slots) == 0 {
				continue
			}
			short, done := d.rehearseTransfer(t, sizes, slots, &plan)
			first, stuck, progress = cmp.Or(first, short), stuck || !done, progress || done
		}
		switch {
		case progress || !stuck:
		case first == nil:
			return plan, refuse("no node can take a new shard")
		default:
			return plan, refuse("%s", first.explain(&d, evictFlag))
		}
	}
	for _, id := range d.Reshard.Remove {
		if s := d.Shard(id); s != nil && d.DatabasesOn(s).IsZero() {
			plan.Remove = append(plan.Remove, id)
			delete(sizes.shards, id)
		}
	}
	after := newRoom(&d, sizes, false)
	for _, n := range d.upNodes() {
		if sizes.nodes[n.ID] == nil {
			continue
		}
		plan.Nodes = append(plan.Nodes, PlannedNode{n.ID, n.Client, before.used[n.ID].Disk, after.used[n.ID].Disk, after.usable(sizes.nodes[n.ID], forRepair).Disk})
	}
	return plan, nil
}

// rehearseTransfer applies a whole transfer to d and sizes if it fits, and records it in the plan. It first adds the target if needed.
func (d *Document) rehearseTransfer(t Transfer, sizes *sizeTable, slots slotSizes, plan *ReshardPlan) (short *shortage, done bool) {
	if t.To > d.LastShard+1 {
		return nil, false
	}
	if t.To > d.LastShard {
		nodes, short := d.placeNewShard(sizes, slots)
		if nodes == nil {
			return short, false
		}
		*d = d.withNewShard(nodes)
		added := PlannedShard{Shard: t.To}
		for _, id := range nodes {
			added.Nodes = append(added.Nodes, d.Node(id).Client)
		}
		plan.Add = append(plan.Add, added)
	}
	room := newRoom(d, sizes, d.Reshard.Evict)
	if short := room.shortageForSlots(t.From, t.To, func(node NodeID) Size { return room.peakOf([]Transfer{t}, slots, node) }, forChoice); short != nil {
		return short, false
	}
	d.flipSlots(&Migration{From: t.From, To: t.To, Slots: t.Slots, Databases: d.Reshard.Databases})
	size, _ := slots.of(t.Slots)
	from, to := sizes.shards[t.From], sizes.shards[t.To]
	from.Size, to.Size, to.Evictable = from.minus(size), to.plus(size), from.Evictable
	sizes.shards[t.From], sizes.shards[t.To] = from, to
	plan.Transfers = append(plan.Transfers, PlannedTransfer{t, size.Disk})
	return nil, true
}
