package cluster

import (
	"cmp"
	"slices"

	"github.com/zeebo/xxh3"
)

// balance chooses nodes for the replicas of all shards that may move. Replicas stay where they are, but for these:
//
//   - those on nodes that are leaving or gone, and those that are too many
//   - those in a zone that has at least two more of their shard than another zone that could take them
//   - some of nodes that have far more than the average, or far less than one that could take them
//
// The places depend on the document alone, and a balanced document stays as it is. So a node that joins takes its share, and nothing
// moves between the others; the replicas of a lost node go to the nodes that have fewest. It stops within a tenth of the average, so
// that a shard more or less moves nothing else.
type balance struct {
	nodes  []*balanced // by ID
	byID   map[NodeID]*balanced
	factor int
}

// balanced is a node that may have replicas.
type balanced struct {
	Node
	takes  bool // it has been heard of lately
	load   int
	shards []*movable // with a replica here that may move
}

// movable is a shard whose replicas may move.
type movable struct {
	id     uint32
	pinned bool // only what is on a node that is leaving or gone moves
	nodes  []*balanced
}

// newBalance counts what the nodes have, or will have once all moves have ended.
func newBalance(w *planning) *balance { return balanceOf(w, w.d.upNodes(), w.d.copies()) }

// balanceOf is newBalance for some of the nodes, which are to hold factor replicas of each shard.
func balanceOf(w *planning, nodes []Node, factor int) *balance {
	b := &balance{byID: map[NodeID]*balanced{}, factor: factor}
	for _, n := range nodes {
		known := &balanced{Node: n, takes: w.isAlive(n.ID)}
		b.nodes = append(b.nodes, known)
		b.byID[n.ID] = known
	}
	slices.SortFunc(b.nodes, func(a, b *balanced) int { return cmp.Compare(a.ID, b.ID) })
	return b
}

// run returns where the replicas of those shards are to be, by the shard's number, without an order.
func (b *balance) run(d *Document, free func(*Shard) bool) map[uint32][]NodeID {
	var shards []*movable
	for i := range d.Shards {
		s := &d.Shards[i]
		p := &movable{id: s.ID, pinned: s.Pinned}
		for _, id := range s.Replicas {
			if n := b.byID[id]; n != nil {
				n.load++
				p.nodes = append(p.nodes, n)
			}
		}
		if free(s) {
			shards = append(shards, p)
		}
	}
	for _, p := range shards {
		for len(p.nodes) > b.factor {
			if p.pinned {
				b.drop(p, p.nodes[len(p.nodes)-1])
			} else {
				b.drop(p, b.leastUseful(p))
			}
		}
	}
	for _, p := range shards {
		for len(p.nodes) < b.factor && b.add(p) {
		}
		if !p.pinned {
			b.spread(p)
		}
	}
	b.even(shards)
	out := make(map[uint32][]NodeID, len(shards))
	for _, p := range shards {
		list := make([]NodeID, len(p.nodes))
		for i, n := range p.nodes {
			list[i] = n.ID
		}
		out[p.id] = list
	}
	return out
}

// add gives a shard one more replica, in the zone that has the fewest of it.
func (b *balance) add(p *movable) bool {
	n := b.inEmptiestZone(p, len(p.nodes))
	if n == nil {
		return false
	}
	p.nodes = append(p.nodes, n)
	n.load++
	return true
}

// inEmptiestZone returns a node for another replica, from the zone with the fewest replicas of the shard, provided that these are at most limit.
func (b *balance) inEmptiestZone(p *movable, limit int) *balanced {
	for count := 0; count <= limit; count++ {
		if n := b.least(p, func(n *balanced) bool { return p.inZone(n.Zone) == count }); n != nil {
			return n
		}
	}
	return nil
}

// spread evens out a shard's replicas over the zones. Then the fullest zone has as few as the nodes allow.
func (b *balance) spread(p *movable) {
	for {
		from := b.leastUseful(p)
		if from == nil {
			return
		}
		to := b.inEmptiestZone(p, p.inZone(from.Zone)-2)
		if to == nil {
			return
		}
		b.drop(p, from)
		p.nodes = append(p.nodes, to)
		to.load++
	}
}

// least is the node with the fewest replicas of those that may take one of this shard. Of several that is one by chance, as far as
// the shard's and the node's names go: else the same few nodes would have the same shards.
func (b *balance) least(p *movable, may func(*balanced) bool) (found *balanced) {
	var mark uint64
	for _, n := range b.nodes {
		if !n.takes || found != nil && n.load > found.load || slices.Contains(p.nodes, n) || !may(n) {
			continue
		}
		if m := p.mark(n); found == nil || n.load < found.load || m < mark {
			found, mark = n, m
		}
	}
	return found
}

// leastUseful is the replica that the shard can do without best: one whose zone has most of them, on the fullest node. Of several it is the last
// one: the first leads, and the last may not vote.
func (b *balance) leastUseful(p *movable) (found *balanced) {
	for _, n := range p.nodes {
		if found == nil || cmp.Or(cmp.Compare(p.inZone(n.Zone), p.inZone(found.Zone)), cmp.Compare(n.load, found.load)) >= 0 {
			found = n
		}
	}
	return found
}

func (b *balance) drop(p *movable, n *balanced) {
	p.nodes = slices.DeleteFunc(p.nodes, func(o *balanced) bool { return o == n })
	n.load--
}

func (p *movable) inZone(zone string) (n int) {
	for _, o := range p.nodes {
		if o.Zone == zone {
			n++
		}
	}
	return n
}

func (p *movable) mark(n *balanced) uint64 {
	return xxh3.HashStringSeed(string(n.ID), uint64(p.id))
}

// even moves replicas from the fullest nodes to the emptiest ones while a node has more than a tenth above or below the average.
func (b *balance) even(shards []*movable) {
	all := 0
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
		slices.SortStableFunc(order, func(a, b *balanced) int { return cmp.Compare(b.load, a.load) })
		if !b.relieve(order, high) && !b.feed(order, low) {
			return
		}
	}
}

// relieve takes a replica from the fullest node that can do without one, if it has more than it should.
func (b *balance) relieve(order []*balanced, high float64) bool {
	for _, from := range order {
		if float64(from.load) <= high {
			return false
		}
		for _, to := range slices.Backward(order) {
			if b.move(from, to) {
				return true
			}
		}
	}
	return false
}

// feed gives a replica to the emptiest node that can take one, if it has fewer than it should.
func (b *balance) feed(order []*balanced, low float64) bool {
	for _, to := range slices.Backward(order) {
		if float64(to.load) >= low {
			return false
		}
		for _, from := range order {
			if b.move(from, to) {
				return true
			}
		}
	}
	return false
}

// move moves one replica, if that makes the two more alike and spreads no shard less evenly over the zones.
func (b *balance) move(from, to *balanced) bool {
	if !to.takes || from.load < to.load+2 {
		return false
	}
	var found *movable
	var mark uint64
	for _, p := range from.shards {
		if slices.Contains(p.nodes, to) || to.Zone != from.Zone && p.inZone(to.Zone) >= p.inZone(from.Zone) {
			continue
		}
		if m := p.mark(to); found == nil || m < mark {
			found, mark = p, m
		}
	}
	if found == nil {
		return false
	}
	found.nodes[slices.Index(found.nodes, from)] = to
	from.shards = slices.DeleteFunc(from.shards, func(p *movable) bool { return p == found })
	to.shards = append(to.shards, found)
	from.load--
	to.load++
	return true
}
