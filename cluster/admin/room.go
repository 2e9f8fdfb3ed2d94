package admin

import (
	"cmp"
	"context"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// The checks of this file refuse a manual change that is known not to fit. A node that gives no report prevents none, because
// the change may be the remedy for its failure.

// collectSizes asks all nodes for their sizes. It returns an empty table if this node cannot measure itself.
func (a server) collectSizes(ctx context.Context, d *metadata.Cluster, q plan.SizesRequest) *plan.SizeTable {
	if a.Sizes == nil {
		return plan.NewSizeTable(d, nil)
	}
	return control.SizeSource{Self: a.Self, Local: a.Sizes, Client: a.Client}.Collect(ctx, d, q, control.SurveyTimeout)
}

// measure returns this node's copy of the metadata, and the sizes of all nodes.
func (a server) measure(ctx context.Context, q plan.SizesRequest) (*metadata.Cluster, *plan.SizeTable, error) {
	v, err := a.waitView(ctx)
	if err != nil {
		return nil, nil, err
	}
	return v.Metadata, a.collectSizes(ctx, v.Metadata, q), nil
}

// planner returns a planner with this node's settings, for predictions.
func (a server) planner() *plan.Planner {
	return &plan.Planner{EvictForReplicas: a.EvictForReplicas != nil && a.EvictForReplicas()}
}

// checkSeveralShards returns an error if clients could not reach all keys in a cluster with several shards.
func (a server) checkSeveralShards(ctx context.Context, sizes *plan.SizeTable) error {
	if db := sizes.LastDatabase(); db > 0 {
		return apiError(metadata.Refuse("database %d has keys, and cluster mode has only database 0. "+
			"With cluster-enabled no, use larder cluster move-database or spread-database instead", db))
	}
	return a.checkClusterMode(ctx)
}

// addShards adds shards without slots. Their founders are the nodes with the most room.
func (a server) addShards(ctx context.Context, in *body[metadata.AddShards]) (*body[Accepted], error) {
	d, sizes, err := a.measure(ctx, plan.SizesRequest{})
	if err == nil {
		err = a.checkSeveralShards(ctx, sizes)
	}
	if err != nil {
		return nil, err
	}
	if _, err := in.Body.Apply(*d); err != nil || a.Sizes == nil {
		return a.apply(ctx, &in.Body)
	}
	return a.apply(ctx, &metadata.AddShardsOn{Founders: plan.ChooseFounders(d, sizes, in.Body.Count)})
}

// removeShard removes a shard once its log is archived. The log is deleted with the shard, and a restore to the time in which
// the shard had slots needs it.
func (a server) removeShard(ctx context.Context, in *shardPath) (*body[Accepted], error) {
	o := &metadata.RemoveShard{Shard: in.Shard}
	d, sizes, err := a.measure(ctx, plan.SizesRequest{Archive: []uint32{in.Shard}})
	if err != nil {
		return nil, err
	}
	if s := d.Shard(in.Shard); s != nil && sizes.AwaitsArchive(s) {
		_, err := o.Apply(*d)
		return nil, apiError(cmp.Or(err, metadata.Refuse("shard %d has no leader that has archived its log, and restores would lack its last writes: "+
			"see larder cluster status and try again, or set backup-log-interval to 0 on all nodes", in.Shard)))
	}
	return a.apply(ctx, o)
}

// checkRoom returns a refusal if findShortage finds one. It is called with the metadata before and after an Op. If the Op is
// refused, the check is left to the meta group's leader.
func (a server) checkRoom(ctx context.Context, o metadata.Op, evictOption string, findShortage func(before, after *metadata.Cluster, sizes *plan.SizeTable) *plan.Shortage) error {
	_, slots := o.(*metadata.MigrateSlots)
	d, sizes, err := a.measure(ctx, plan.SizesRequest{SlotWeights: slots})
	if err != nil {
		return err
	}
	if next, err := o.Apply(*d); err == nil {
		if short := findShortage(d, &next, sizes); short != nil {
			return apiError(metadata.Refuse("%s", short.Explain(d, evictOption)))
		}
	}
	return nil
}

// checkMove returns a refusal if the destination of a move has no room.
func (a server) checkMove(ctx context.Context, o *metadata.MoveReplica, evict bool) error {
	return a.checkRoom(ctx, o, metadata.EvictFlag, func(d, _ *metadata.Cluster, sizes *plan.SizeTable) *plan.Shortage {
		r := plan.NewRoom(d, sizes, evict)
		if lack := r.LackForReplica(o.To, o.Shard, plan.ForRepair); lack != (plan.Size{}) && !r.MayEvictFor(o.To, o.Shard) {
			return &plan.Shortage{Node: o.To, Shard: o.Shard, Lack: lack, Evictable: r.CanEvictFor(o.To, o.Shard)}
		}
		return nil
	})
}

// checkMigration returns a refusal if a node of a migration's target has no room for a second copy of the slots.
func (a server) checkMigration(ctx context.Context, o *metadata.MigrateSlots, evict bool) error {
	return a.checkRoom(ctx, o, metadata.EvictFlag, func(d, next *metadata.Cluster, sizes *plan.SizeTable) *plan.Shortage {
		size, _ := sizes.SlotSizes(d, next.Migration(d.NextID).Databases).Of(metadata.UnionRanges(o.Slots, nil))
		if size == (plan.Size{}) {
			return nil
		}
		return plan.NewRoom(d, sizes, evict).ShortageForSlots(o.From, o.To, func(metadata.NodeID) plan.Size { return size }, plan.ForRunning)
	})
}
