package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// headroom is the part of a node's capacity that a change must leave free, in sixteenths.
type headroom int64

const (
	// ForRepair applies to a replica that a shard lacks.
	ForRepair headroom = 0
	// ForRunning applies to a piece of a reshard that is being copied. The margin absorbs the age of the reports.
	ForRunning headroom = 1
	// ForChoice applies to changes that could wait. The margin absorbs errors of estimates, and the growth of the data and the log.
	ForChoice headroom = 2
)

// busyLogBytes is the size to which a migration can make an idle log grow. On a small disk, a log takes at most about a quarter.
const busyLogBytes = 1 << 30

// room is the ledger in which a plan books the space that it takes on each node. A node is charged for all replicas that it
// has, should have or is giving up, and for the slots that are being migrated to them. Space is never credited before it is free.
type room struct {
	sizes *SizeTable
	evict bool // the operator allows evictions to make room

	held     map[metadata.NodeID][]uint32
	holders  map[uint32][]metadata.NodeID // of each shard, before the plan
	inbound  map[uint32]Size              // slots that are being migrated to each shard
	Used     map[metadata.NodeID]Size
	largeLog int64 // the largest log of a node; that of a new node grows likewise

	// newShard, if set, is a shard that a reshard is about to fill, and newShardNeeds returns the room that this takes on a node.
	newShard      uint32
	newShardNeeds func(metadata.NodeID) Size

	// blocked has the shards that lack a replica although there is a node for it. The value is nil if a report is missing.
	blocked map[uint32]*Shortage
}

// NewRoom returns the ledger for some metadata, or nil if sizes is nil. A nil room admits everything.
func NewRoom(d *metadata.Cluster, sizes *SizeTable, evict bool) *room {
	if sizes == nil {
		return nil
	}
	r := &room{sizes: sizes, evict: evict, held: map[metadata.NodeID][]uint32{}, holders: map[uint32][]metadata.NodeID{}, inbound: map[uint32]Size{},
		Used: map[metadata.NodeID]Size{}, blocked: map[uint32]*Shortage{}}
	slots := map[metadata.DatabaseSet]slotSizes{}
	for _, m := range d.Migrations {
		if m.State != metadata.MigrationCopying {
			continue
		}
		if slots[m.Databases] == nil {
			slots[m.Databases] = sizes.SlotSizes(d, m.Databases)
		}
		total, _ := slots[m.Databases].Of(m.Slots)
		r.inbound[m.To] = r.inbound[m.To].plus(total)
	}
	for i := range d.Shards {
		r.holders[d.Shards[i].ID] = slices.Clone(d.Shards[i].Replicas)
	}
	for _, m := range d.Moves {
		if m.From != "" {
			r.holders[m.Shard] = append(r.holders[m.Shard], m.From)
		}
	}
	for i := range d.Shards {
		for _, node := range r.holders[d.Shards[i].ID] {
			r.book(node, d.Shards[i].ID)
		}
	}
	for node, report := range sizes.Nodes {
		r.largeLog = max(r.largeLog, report.Log)
		for shard := range report.Replicas {
			r.book(node, shard)
		}
	}
	return r
}

// book charges a node for a replica, unless it has been charged already.
func (r *room) book(node metadata.NodeID, shard uint32) {
	if r != nil && !slices.Contains(r.held[node], shard) {
		r.held[node] = append(r.held[node], shard)
		r.Used[node] = r.Used[node].plus(r.sizeOf(shard))
	}
}

func (r *room) sizeOf(shard uint32) Size { return r.sizes.Shards[shard].plus(r.inbound[shard]) }

// Usable returns the size of the data that a node may hold. It is meaningful only for the parts of the capacity that have a limit.
func (r *room) Usable(n *NodeSizes, h headroom) Size {
	margin := Size{n.Capacity.Disk / 16 * int64(h), n.Capacity.Memory / 16 * int64(h)}
	log := r.largeLog
	if h != ForRepair {
		log = max(log, busyLogBytes)
	}
	margin.Disk = max(margin.Disk, max(min(log, n.Capacity.Disk/4), n.Log)+margin.Disk/4)
	return n.Capacity.minus(margin)
}

// Lack returns by how much more data would exceed the capacity of a node. It is zero for a node without a report.
func (r *room) Lack(node metadata.NodeID, more Size, h headroom) Size {
	n := r.sizes.Nodes[node]
	if n == nil {
		return Size{}
	}
	lack := r.Used[node].plus(more).minus(r.Usable(n, h))
	if n.Capacity.Disk == 0 {
		lack.Disk = 0
	}
	if n.Capacity.Memory == 0 {
		lack.Memory = 0
	}
	return lack
}

// LackForReplica returns what a node lacks for a new replica of a shard.
func (r *room) LackForReplica(node metadata.NodeID, shard uint32, h headroom) Size {
	n, more := r.sizes.Nodes[node], r.sizeOf(shard)
	if n == nil || slices.Contains(r.held[node], shard) {
		return Size{}
	}
	if shard == r.newShard {
		more, h = r.newShardNeeds(node), ForChoice
	}
	// However small a shard is, it gets a quarter of an equal share of the memory.
	more.Memory = max(more.Memory, n.Capacity.Memory/4/int64(len(r.held[node])+1))
	lack := r.Lack(node, more, h)
	if lack != (Size{}) && shard != r.newShard && r.mirrors(node, shard) {
		return Size{}
	}
	return lack
}

// mirrors reports whether a node with a new replica would hold only shards that one of the shard's nodes holds too, and is
// about as large as that node. It then evicts and refuses nothing that the other would not. Without this rule, no node could
// replace one of a full cache.
func (r *room) mirrors(node metadata.NodeID, shard uint32) bool {
	own := r.sizes.Nodes[node].Capacity
	covers := func(own, other int64) bool { return own == 0 || other > 0 && own >= other-other/16 }
	isAsLargeAs := func(id metadata.NodeID) bool {
		other := r.sizes.Nodes[id]
		return other != nil && covers(own.Disk, other.Capacity.Disk) && covers(own.Memory, other.Capacity.Memory)
	}
	return slices.ContainsFunc(r.holders[shard], func(other metadata.NodeID) bool {
		if slices.ContainsFunc(r.held[node], func(s uint32) bool { return !slices.Contains(r.holders[s], other) }) {
			return false
		}
		if r.sizes.Nodes[other] == nil { // a lost node is assumed to have been like its peers
			return slices.ContainsFunc(r.holders[shard], isAsLargeAs)
		}
		return isAsLargeAs(other)
	})
}

// knows reports whether the reports suffice to decide if a replica fits on a node.
func (r *room) knows(node metadata.NodeID, shard uint32) bool {
	_, known := r.sizes.Shards[shard]
	return known && r.sizes.Nodes[node] != nil
}

// Fits reports whether a node has room for a new replica of a shard.
func (r *room) Fits(node metadata.NodeID, shard uint32, h headroom) bool {
	return r == nil || r.knows(node, shard) && r.LackForReplica(node, shard, h) == Size{}
}

// welcomes reports whether a node has room for a new replica, and is fit to receive it.
func (r *room) welcomes(node metadata.NodeID, shard uint32, h headroom) bool {
	return r == nil || r.Fits(node, shard, h) && !r.sizes.Nodes[node].Unfit
}

// MayEvictFor reports whether a node may take data of a shard without having room, because keys will be evicted instead.
func (r *room) MayEvictFor(node metadata.NodeID, shard uint32) bool {
	return r != nil && r.evict && r.knows(node, shard) && r.CanEvictFor(node, shard)
}

// CanEvictFor reports whether eviction could make room on a node for data of a shard.
func (r *room) CanEvictFor(node metadata.NodeID, shard uint32) bool {
	return !r.shardKeepsKeys(shard) && !r.KeepsKeys(node)
}

// KeepsKeys reports whether a node has a shard most of whose data cannot be evicted.
func (r *room) KeepsKeys(node metadata.NodeID) bool {
	return slices.ContainsFunc(r.held[node], r.shardKeepsKeys)
}

func (r *room) shardKeepsKeys(shard uint32) bool {
	s := r.sizes.Shards[shard]
	return s.Measured && !s.Evictable
}

// Shortage describes a node that has no room for data of a shard.
type Shortage struct {
	Node      metadata.NodeID
	Shard     uint32
	Lack      Size
	Evictable bool // eviction could make the room
}

// block records that none of the candidates can take a replica that a shard lacks, and which of them comes closest.
func (r *room) block(shard uint32, candidates []metadata.NodeID) {
	if r == nil || len(candidates) == 0 {
		return
	}
	var closest *Shortage
	for _, node := range candidates {
		lack := r.LackForReplica(node, shard, ForRepair)
		if lack != (Size{}) && (closest == nil || lack.Disk+lack.Memory < closest.Lack.Disk+closest.Lack.Memory) {
			closest = &Shortage{node, shard, lack, r.CanEvictFor(node, shard)}
		}
	}
	r.blocked[shard] = closest
}

// isBlocked reports whether block has been called for a shard.
func (r *room) isBlocked(shard uint32) bool {
	if r == nil {
		return false
	}
	_, blocked := r.blocked[shard]
	return blocked
}

// ShortageForSlots returns the worst shortage among the nodes of the shard to, if slots of the shard from are migrated to it, or
// nil. more returns the room that this takes on a node.
func (r *room) ShortageForSlots(from, to uint32, more func(metadata.NodeID) Size, h headroom) (worst *Shortage) {
	for _, node := range r.holders[to] {
		lack := r.Lack(node, more(node), h)
		if lack != (Size{}) && !r.MayEvictFor(node, from) && (worst == nil || lack.Disk+lack.Memory > worst.Lack.Disk+worst.Lack.Memory) {
			worst = &Shortage{node, to, lack, r.CanEvictFor(node, from)}
		}
	}
	return worst
}

// Describe returns a clause such as "node 10.0.0.1:6379 lacks 1.5 GB of disk space for shard 2".
func (s *Shortage) Describe(d *metadata.Cluster) string {
	name, bytes, resource := string(s.Node), s.Lack.Disk, "disk space"
	if n := d.Node(s.Node); n != nil {
		name = n.Client
	}
	if s.Lack.Memory > s.Lack.Disk {
		bytes, resource = s.Lack.Memory, "memory"
	}
	return fmt.Sprintf("node %s lacks %s of %s for shard %d", name, FormatBytes(max(bytes, 100)), resource, s.Shard)
}

// Explain is describe with the remedies. evictOption tells how to allow evictions.
func (s *Shortage) Explain(d *metadata.Cluster, evictOption string) string {
	last := "delete keys"
	if s.Evictable {
		last = "allow evictions with " + evictOption
	}
	return fmt.Sprintf("%s: add nodes, raise %s, or %s", s.Describe(d), LimitFor(s.Lack), last)
}

// LimitFor returns what an operator must raise to make up for a lack of room.
func LimitFor(lack Size) string {
	if lack.Memory > lack.Disk {
		return "maxmemory"
	}
	return "maxdisk or enlarge the volume"
}

// minShardWeight is the least load that a replica counts as. Shards that are much smaller are balanced by their number.
const minShardWeight = 16 << 20

// shardWeights returns the load that a replica of each shard puts on its node: its size, plus a part for the work that every
// replica causes. The sizes are rounded, so that small changes do not decide between equally loaded nodes.
func shardWeights(d *metadata.Cluster, sizeOf func(shard uint32) int64) map[uint32]int64 {
	var total int64
	for i := range d.Shards {
		total += sizeOf(d.Shards[i].ID)
	}
	base := max(total/int64(len(d.Shards))/4, minShardWeight)
	weights := make(map[uint32]int64, len(d.Shards))
	for i := range d.Shards {
		weights[d.Shards[i].ID] = base + sizeOf(d.Shards[i].ID)&^(1<<20-1)
	}
	return weights
}

// ChooseFounders returns a founder for each of n new shards: the least loaded of the nodes that report and may lead. It is "" if there is none.
func ChooseFounders(d *metadata.Cluster, sizes *SizeTable, n int) []metadata.NodeID {
	founders, used := make([]metadata.NodeID, n), NewRoom(d, sizes, false).Used
	nodes := slices.DeleteFunc(d.UpNodes(), func(n metadata.Node) bool { return n.ReadsOnly || sizes.Nodes[n.ID] == nil })
	for i := range founders {
		if len(nodes) > 0 {
			id := slices.MinFunc(nodes, func(a, b metadata.Node) int { return cmp.Compare(used[a.ID].Disk, used[b.ID].Disk) }).ID
			founders[i], used[id] = id, used[id].plus(Size{Disk: minShardWeight})
		}
	}
	return founders
}
