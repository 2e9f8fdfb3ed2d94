package node

import (
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
)

// reportTraffic implements control.TrafficFunc. To the counts of the sessions, it adds the feeds and imports of the shards that
// the node leads.
func (n *Node) reportTraffic(q control.TrafficRequest) (control.NodeTraffic, error) {
	t, err := n.Serving().Traffic(q)
	if err != nil {
		return t, err
	}
	add := func(c status.TrafficClass) {
		t.Counts = append(t.Counts, status.TrafficCount{TrafficClass: c, Count: 1})
	}
	n.Each(func(sh *Shard) {
		keys := sh.Engine.Keys()
		if !sh.Leads() {
			return
		}
		for _, f := range keys.Feeds().Definitions() {
			if keys.SlotsOf(f.DB).OwnsAny() {
				add(status.TrafficClass{Dependency: command.ChangeFeed, DB: f.DB, Command: f.Name})
			}
		}
		for db := range keys.Claimed().All() {
			add(status.TrafficClass{Dependency: command.DatabaseImport, DB: db})
		}
		if keys.Importing() {
			add(status.TrafficClass{Dependency: command.RunningImport})
		}
	})
	return t, nil
}

// IsUnused reports whether a shard of a cluster without cluster mode has no slots yet, or no longer. Clients do not depend on it.
func (n *Node) IsUnused(sh *Shard) bool {
	r := n.Routing.Load()
	if !r.Sharded() {
		return false
	}
	s := r.View.Shard(sh.ID)
	return s == nil || r.View.Metadata.DatabasesOn(s).IsZero()
}
