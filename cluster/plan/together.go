package plan

import (
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
)

// WithCombined returns d with the groups that the nodes report. It cancels a step of auto-balance that is about to split one.
// sizes may be nil.
func WithCombined(d metadata.Cluster, sizes *SizeTable) metadata.Cluster {
	if sizes == nil {
		return d
	}
	for _, n := range sizes.Nodes {
		for _, g := range d.SplitByPlacement(n.Combined) {
			d = d.KeepTogether(g)
		}
	}
	isSplit := func(g metadata.DatabaseSet) bool {
		return g.Overlaps(d.Reshard.Databases) && !g.Minus(d.Reshard.Databases).IsZero()
	}
	if d.Reshard.SplitsShard() && slices.ContainsFunc(d.Together, isSplit) {
		return d.CancelReshard()
	}
	return d
}

// groupOf returns a database with those that must stay on its shard.
func groupOf(d *metadata.Cluster, db int) metadata.DatabaseSet {
	if g := metadata.Find(d.Together, func(g *metadata.DatabaseSet) bool { return g.Has(db) }); g != nil {
		return g.Intersect(d.PlacementOf(db).Databases)
	}
	return keyspace.DatabasesOf(db)
}
