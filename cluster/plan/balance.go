package plan

import (
	"cmp"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/cluster/metadata"
)

// balancer chooses nodes for the replicas of the shards that may move. It leaves replicas in place, except:
//
//   - those on draining or gone nodes, and those in excess of the replication factor
//   - those in a zone that has at least two more replicas of their shard than another zone that could take them
//   - some on nodes whose load is far above the average, or that can supply a node far below it
//   - instead of the latter, those that automatic balancing has chosen
//
// A node's load is the sum of its replicas' weights. Room comes before zones, and zones before load: a replica goes to a
// zone that has one already, or is not placed at all, rather than to a node that it would overfill.
//
// The result is deterministic, and a balanced placement is left unchanged. A joining node therefore takes its share
// without any moves between the other nodes, and the replicas of a lost node go to the least loaded ones. Balancing
// stops within 10% of the average, so that adding or removing one shard moves nothing else.
type balancer struct {
	nodes  []*balanceNode // sorted by ID
	byID   map[metadata.NodeID]*balanceNode
	factor int

	room        *room
	weights     map[uint32]int64
	onlyRepairs bool
	plan        *metadata.AutoBalance // if set, its moves replace those for the nodes' loads
}

// balanceNode is a node that may hold replicas, with its planned load.
type balanceNode struct {
	metadata.Node
	alive  bool // the node has answered recently, and can receive replicas
	load   int64
	shards []*balanceShard // unpinned shards that have a replica here
}

// balanceShard is a shard whose replicas may move.
type balanceShard struct {
	id     uint32
	weight int64
	pinned bool // only replicas on draining or gone nodes move
	nodes  []*balanceNode
}

// newBalancer returns a balancer that places all replicas of each shard, including read replicas, on the nodes that are
// up.
func newBalancer(w *planning) *balancer { return newBalancerFor(w, w.d.UpNodes(), w.d.TotalReplicas()) }

// newBalancerFor returns a balancer that places factor replicas of each shard on the given nodes.
func newBalancerFor(w *planning, nodes []metadata.Node, factor int) *balancer {
	b := &balancer{byID: map[metadata.NodeID]*balanceNode{}, factor: factor, room: w.room, weights: w.weights, onlyRepairs: w.onlyRepairs}
	for _, n := range nodes {
		known := &balanceNode{Node: n, alive: w.isAlive(n.ID)}
		b.nodes = append(b.nodes, known)
		b.byID[n.ID] = known
		if !n.ReadsOnly && w.d.Source == "" {
			b.plan = w.d.AutoBalance
		}
	}
	slices.SortFunc(b.nodes, func(a, b *balanceNode) int { return cmp.Compare(a.ID, b.ID) })
	return b
}

// run returns the nodes for the replicas of each shard for which mayMove returns true, by shard ID and in no particular
// order. Other shards only add to the load. Loads count moves in progress as completed. A balancer can run only once.
func (b *balancer) run(d *metadata.Cluster, mayMove func(*metadata.Shard) bool) map[uint32][]metadata.NodeID {
	var shards []*balanceShard
	for i := range d.Shards {
		s := &d.Shards[i]
		p := &balanceShard{id: s.ID, weight: max(b.weights[s.ID], 1), pinned: s.Pinned}
		for _, id := range s.Replicas {
			if n := b.byID[id]; n != nil {
				n.load += p.weight
				p.nodes = append(p.nodes, n)
			}
		}
		if mayMove(s) {
			shards = append(shards, p)
		}
	}
	for _, p := range shards {
		for len(p.nodes) > b.factor {
			if p.pinned {
				b.dropReplica(p, p.nodes[len(p.nodes)-1])
			} else {
				b.dropReplica(p, b.leastUseful(p))
			}
		}
	}
	slices.SortStableFunc(shards, func(a, b *balanceShard) int { return cmp.Compare(b.weight, a.weight) }) // large ones are harder to place
	for _, p := range shards {
		for len(p.nodes) < b.factor && b.addReplica(p) {
		}
	}
	if !b.onlyRepairs {
		for _, p := range shards {
			if !p.pinned {
				b.spreadOverZones(p)
			}
		}
		if b.plan != nil {
			b.followPlan(shards)
		} else {
			b.evenLoad(shards)
		}
	}
	out := make(map[uint32][]metadata.NodeID, len(shards))
	for _, p := range shards {
		list := make([]metadata.NodeID, len(p.nodes))
		for i, n := range p.nodes {
			list[i] = n.ID
		}
		out[p.id] = list
	}
	return out
}

// addReplica adds a replica in the zone that has the fewest replicas of the shard. It prefers fit nodes with room, then
// any node with room, and then one that may evict keys for it. It returns false if no node can take one.
func (b *balancer) addReplica(p *balanceShard) bool {
	for _, accepts := range []func(metadata.NodeID) bool{
		func(id metadata.NodeID) bool { return b.room.welcomes(id, p.id, ForRepair) },
		func(id metadata.NodeID) bool { return b.room.Fits(id, p.id, ForRepair) },
		func(id metadata.NodeID) bool { return b.room.MayEvictFor(id, p.id) },
	} {
		if n := b.pickInEmptiestZone(p, len(p.nodes), accepts); n != nil {
			b.placeReplica(p, n)
			return true
		}
	}
	var candidates []metadata.NodeID
	for _, n := range b.nodes {
		if n.alive && !slices.Contains(p.nodes, n) {
			candidates = append(candidates, n.ID)
		}
	}
	b.room.block(p.id, candidates)
	return false
}

// placeReplica adds a replica of the shard to a node, and books its room.
func (b *balancer) placeReplica(p *balanceShard, n *balanceNode) {
	p.nodes = append(p.nodes, n)
	n.load += p.weight
	b.room.book(n.ID, p.id)
}

// pickInEmptiestZone returns a node for a new replica from the zone with the fewest replicas of the shard. It returns
// nil if all zones with a node that accepts it have more than limit.
func (b *balancer) pickInEmptiestZone(p *balanceShard, limit int, accepts func(metadata.NodeID) bool) *balanceNode {
	for count := 0; count <= limit; count++ {
		if n := b.leastLoaded(p, func(n *balanceNode) bool { return p.countInZone(n.Zone) == count && accepts(n.ID) }); n != nil {
			return n
		}
	}
	return nil
}

// spreadOverZones evens out a shard's replicas over the zones, so that the fullest zone has as few as the nodes allow.
func (b *balancer) spreadOverZones(p *balanceShard) {
	for {
		from := b.leastUseful(p)
		if from == nil {
			return
		}
		to := b.pickInEmptiestZone(p, p.countInZone(from.Zone)-2, func(id metadata.NodeID) bool { return b.room.welcomes(id, p.id, ForChoice) })
		if to == nil {
			return
		}
		b.dropReplica(p, from)
		b.placeReplica(p, to)
	}
}

// leastLoaded returns the least loaded node that is alive, has no replica of the shard and is eligible, or nil. Ties
// are broken by a hash of the shard and node IDs; otherwise the same few nodes would share all their shards.
func (b *balancer) leastLoaded(p *balanceShard, eligible func(*balanceNode) bool) (found *balanceNode) {
	var rank uint64
	for _, n := range b.nodes {
		if !n.alive || found != nil && n.load > found.load || slices.Contains(p.nodes, n) || !eligible(n) {
			continue
		}
		if m := p.tieBreak(n); found == nil || n.load < found.load || m < rank {
			found, rank = n, m
		}
	}
	return found
}

// leastUseful returns the node whose replica the shard needs least: the most loaded one in the zone with the most
// replicas. Ties go to the last one, since the first replica leads and the last may have no vote.
func (b *balancer) leastUseful(p *balanceShard) (found *balanceNode) {
	for _, n := range p.nodes {
		if found == nil || cmp.Or(cmp.Compare(p.countInZone(n.Zone), p.countInZone(found.Zone)), cmp.Compare(n.load, found.load)) >= 0 {
			found = n
		}
	}
	return found
}

// dropReplica removes the shard's replica from a node, and lowers that node's load.
func (b *balancer) dropReplica(p *balanceShard, n *balanceNode) {
	p.nodes = slices.DeleteFunc(p.nodes, func(o *balanceNode) bool { return o == n })
	n.load -= p.weight
}

// countInZone returns the number of the shard's replicas in a zone.
func (p *balanceShard) countInZone(zone string) (n int) {
	for _, o := range p.nodes {
		if o.Zone == zone {
			n++
		}
	}
	return n
}

// tieBreak returns a deterministic pseudo-random rank of a node for this shard.
func (p *balanceShard) tieBreak(n *balanceNode) uint64 {
	return xxh3.HashStringSeed(string(n.ID), uint64(p.id))
}

// evenLoad moves replicas from the most loaded nodes to the least loaded ones while some node is more than 10% off the
// average.
func (b *balancer) evenLoad(shards []*balanceShard) {
	var all int64
	for _, n := range b.nodes {
		all += n.load
	}
	for _, p := range shards {
		if p.pinned {
			continue
		}
		for _, n := range p.nodes {
			n.shards = append(n.shards, p)
		}
	}
	average := float64(all) / float64(len(b.nodes))
	high, low := average*1.1, average*0.9
	for {
		order := slices.Clone(b.nodes)
		slices.SortStableFunc(order, func(a, b *balanceNode) int { return cmp.Compare(b.load, a.load) })
		if !b.relieveOverloaded(order, high) && !b.fillUnderloaded(order, low) {
			return
		}
	}
}

// relieveOverloaded moves one replica off the most loaded node above high that can give one up, and reports whether it
// did. order is sorted by descending load.
func (b *balancer) relieveOverloaded(order []*balanceNode, high float64) bool {
	for _, from := range order {
		if float64(from.load) <= high {
			return false
		}
		for _, to := range slices.Backward(order) {
			if b.tryMove(from, to) {
				return true
			}
		}
	}
	return false
}

// fillUnderloaded moves one replica to the least loaded node below low that can take one, and reports whether it did.
// order is sorted by descending load.
func (b *balancer) fillUnderloaded(order []*balanceNode, low float64) bool {
	for _, to := range slices.Backward(order) {
		if float64(to.load) >= low {
			return false
		}
		for _, from := range order {
			if b.tryMove(from, to) {
				return true
			}
		}
	}
	return false
}

// tryMove moves one replica between two nodes, if that narrows their load difference without worsening a shard's spread
// over zones. It reports whether it did. The difference must be at least one and a half times the replica's weight, so
// the loads must change by a whole weight before the replica could move back.
func (b *balancer) tryMove(from, to *balanceNode) bool {
	if !to.alive || from.load < to.load+2 {
		return false
	}
	var found *balanceShard
	var rank uint64
	for _, p := range from.shards {
		if 2*(from.load-to.load) < 3*p.weight || slices.Contains(p.nodes, to) || to.Zone != from.Zone && p.countInZone(to.Zone) >= p.countInZone(from.Zone) {
			continue
		}
		if m := p.tieBreak(to); (found == nil || m < rank) && b.room.welcomes(to.ID, p.id, ForChoice) {
			found, rank = p, m
		}
	}
	if found == nil {
		return false
	}
	found.nodes[slices.Index(found.nodes, from)] = to
	from.shards = slices.DeleteFunc(from.shards, func(p *balanceShard) bool { return p == found })
	to.shards = append(to.shards, found)
	from.load -= found.weight
	to.load += found.weight
	b.room.book(to.ID, found.id)
	return true
}
