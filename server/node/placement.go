package node

import (
	"errors"

	"github.com/larder-db/larder/cluster"
)

// trafficReporter is implemented by Sessions that count the requests which depend on the placement of databases.
type trafficReporter interface {
	Traffic(q cluster.TrafficRequest) cluster.NodeTraffic
}

// reportTraffic implements cluster.TrafficFunc. To the counts of the sessions, it adds the feeds and imports of the shards that
// the node leads.
func (n *Node) reportTraffic(q cluster.TrafficRequest) (cluster.NodeTraffic, error) {
	sessions, ok := n.Serving().(trafficReporter)
	if !ok {
		return cluster.NodeTraffic{}, errors.New("the node does not serve clients yet")
	}
	t := sessions.Traffic(q)
	add := func(c cluster.TrafficClass) {
		t.Counts = append(t.Counts, cluster.TrafficCount{TrafficClass: c, Count: 1})
	}
	n.Each(func(sh *Shard) {
		keys := sh.Engine.Keys()
		if !sh.Leads() {
			return
		}
		for _, f := range keys.Feeds().Definitions() {
			if keys.SlotsOf(f.DB).OwnsAny() {
				add(cluster.TrafficClass{Dependency: cluster.ChangeFeed, DB: f.DB, Command: f.Name})
			}
		}
		if keys.Importing() {
			add(cluster.TrafficClass{Dependency: cluster.RunningImport})
		}
	})
	return t, nil
}

// IsUnused reports whether a shard of a cluster without cluster mode has no slots yet, or no longer. Clients do not depend on it.
func (n internalNode) IsUnused(sh *Shard) bool {
	r := n.Routing.Load()
	if !r.Sharded() {
		return false
	}
	s := r.View.Shard(sh.ID)
	return s == nil || r.View.Document.DatabasesOn(s).IsZero()
}
