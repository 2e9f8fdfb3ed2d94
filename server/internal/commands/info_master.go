package commands

import (
	"github.com/larder-db/larder/server/internal/coordinator"
	"github.com/larder-db/larder/server/node"
)

// Tools add up the counts of keys over the masters of a Redis Cluster. A master here also has replicas of other masters' shards, which
// INFO must leave out of those counts. Sizes describe the process, and include all replicas. So do all metrics.

// describesMaster reports whether the counts of keys cover the shards of one master.
func (f *infoSnapshot) describesMaster() bool { return f.host.Node.Clustered && f.viewer.user != nil }

// eachCountedShard calls visit for the local replicas whose keys INFO counts. On a replica in cluster mode, those are its master's
// shards, as for DBSIZE.
func (f *infoSnapshot) eachCountedShard(visit func(*node.Shard)) {
	if !f.describesMaster() {
		f.host.Node.Each(visit)
		return
	}
	m := f.host.Topology.Map()
	own, _ := m.Own()
	counted := map[uint32]bool{}
	for _, sh := range m.Shards {
		counted[sh.ID] = own != nil && sh.Leader == own.Leader
	}
	f.host.Node.Each(func(sh *node.Shard) {
		if counted[sh.ID] {
			visit(sh)
		}
	})
}

// keyCounts returns the counts for INFO keyspace.
func (f *infoSnapshot) keyCounts() coordinator.KeyCounts {
	switch {
	case f.describesMaster():
		counts := coordinator.KeyCounts{}
		f.eachCountedShard(func(sh *node.Shard) { counts.Add(coordinator.CountsOf(new(sh.Summary().Stats))) })
		return counts
	case f.viewer.user != nil && f.host.Node.Routing.Load().Sharded(): // metrics describe only this node
		return f.process.coordinator.CountKeys()
	}
	return coordinator.CountsOf(f.keys())
}
