package membership

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
)

// A shard's neighbors are the nodes that hold it together with a shard that this node lacks. This node's own usage does
// not show when they are full, so the shard's leader asks them. If all nodes hold all shards, there are none.

// placement is the assignment of shards to nodes in one version of the metadata.
type placement struct {
	*metadata.View
	shardsOn map[metadata.NodeID][]uint32
}

func newPlacement(v *metadata.View) placement {
	p := placement{v, map[metadata.NodeID][]uint32{}}
	for _, s := range v.Metadata.Shards {
		for _, node := range s.Replicas {
			p.shardsOn[node] = append(p.shardsOn[node], s.ID)
		}
	}
	return p
}

// neighbors returns the neighbors of a shard on the node self. A node that only serves reads is none: it may hold any
// number of shards, and no write depends on it.
func (p placement) neighbors(self metadata.NodeID, shard uint32) (list []metadata.NodeID) {
	s := p.Shard(shard)
	if s == nil {
		return nil
	}
	isElsewhere := func(other uint32) bool { return !slices.Contains(p.Shard(other).Replicas, self) }
	for i, node := range s.Replicas {
		if (i < p.Metadata.VotersIn(s) || !p.Node(node).ReadsOnly) && slices.ContainsFunc(p.shardsOn[node], isElsewhere) {
			list = append(list, node)
		}
	}
	return list
}

// isSettled reports whether a node keeps its replica of a shard, and that replica holds only the shard's own keys.
func (p placement) isSettled(node metadata.NodeID, shard uint32) bool {
	return slices.Contains(p.shardsOn[node], shard) &&
		!slices.ContainsFunc(p.Metadata.Moves, func(m metadata.Move) bool { return m.Shard == shard && m.To == node }) &&
		!slices.ContainsFunc(p.Metadata.Migrations, func(m metadata.Migration) bool { return m.From == shard || m.To == shard })
}

// settledReplicas returns the replicas in a node's report that are settled. It returns none if the node knows of later
// changes of the metadata.
func (p placement) settledReplicas(node metadata.NodeID, u control.Usage) map[uint32]control.ReplicaUsage {
	if u.Node != node || u.Version > p.Metadata.Version {
		return nil
	}
	settled := maps.Clone(u.Replicas)
	maps.DeleteFunc(settled, func(shard uint32, _ control.ReplicaUsage) bool { return !p.isSettled(node, shard) })
	return settled
}

// MaxNeighborShards returns the largest number of shards on one neighbor of a shard, or 0 if it has none.
func (m *Member) MaxNeighborShards(shard uint32) (count int) {
	if v := m.View(); v != nil {
		p := newPlacement(v)
		for _, node := range p.neighbors(metadata.NodeID(m.ID.Node), shard) {
			count = max(count, len(p.shardsOn[node]))
		}
	}
	return count
}

// NeighborUsage asks the neighbors of some shards for their usage. For each shard, it returns the reports that arrive before
// ctx ends and include that shard. They have only settled replicas.
func (m *Member) NeighborUsage(ctx context.Context, shards []uint32) map[uint32][]control.Usage {
	v := m.View()
	if v == nil || len(shards) == 0 {
		return nil
	}
	p, self := newPlacement(v), metadata.NodeID(m.ID.Node)
	reports := map[metadata.NodeID]*control.Usage{}
	var calls sync.WaitGroup
	for _, shard := range shards {
		for _, node := range p.neighbors(self, shard) {
			if reports[node] != nil {
				continue
			}
			report := new(control.Usage)
			reports[node] = report
			calls.Go(func() {
				if u, err := control.UsageRoute.Call(ctx, m.Client, v.Address(node), control.None{}); err == nil {
					u.Replicas = p.settledReplicas(node, u)
					*report = u
				}
			})
		}
	}
	calls.Wait()
	byShard := map[uint32][]control.Usage{}
	for _, shard := range shards {
		for _, node := range p.neighbors(self, shard) {
			if _, included := reports[node].Replicas[shard]; included {
				byShard[shard] = append(byShard[shard], *reports[node])
			}
		}
	}
	return byShard
}
