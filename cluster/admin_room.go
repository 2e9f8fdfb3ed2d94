package cluster

import (
	"cmp"
	"context"
	"slices"
)

// The checks of this file refuse a manual change that is known not to fit. A node that gives no report prevents none, because
// the change may be the remedy for its failure.

// collectSizes asks all nodes for their sizes. It returns an empty table if this node cannot measure itself.
func (a admin) collectSizes(ctx context.Context, d *Document, q SizesRequest) *sizeTable {
	if a.Sizes == nil {
		return newSizeTable(d, nil)
	}
	return sizeSource{a.Self, a.Sizes, a.Client}.collect(ctx, d, q, surveyTimeout)
}

// measure returns this node's copy of the metadata, and the sizes of all nodes.
func (a admin) measure(ctx context.Context, q SizesRequest) (*Document, *sizeTable, error) {
	v, err := a.waitView(ctx)
	if err != nil {
		return nil, nil, err
	}
	return v.Metadata, a.collectSizes(ctx, v.Metadata, q), nil
}

// planner returns a planner with this node's settings, for predictions.
func (a admin) planner() *Planner {
	return &Planner{evictForReplicas: a.EvictForReplicas != nil && a.EvictForReplicas()}
}

// checkSeveralShards returns an error if clients could not reach all keys in a cluster with several shards.
func (a admin) checkSeveralShards(ctx context.Context, sizes *sizeTable) error {
	if db := sizes.lastDatabase(); db > 0 {
		return adminError(refuse("database %d has keys, and cluster mode has only database 0. "+
			"With cluster-enabled no, use larder cluster move-database or spread-database instead", db))
	}
	return a.checkClusterMode(ctx)
}

// addShards adds shards without slots. Their founders are the nodes with the most room.
func (a admin) addShards(ctx context.Context, in *body[AddShards]) (*body[Accepted], error) {
	d, sizes, err := a.measure(ctx, SizesRequest{})
	if err == nil {
		err = a.checkSeveralShards(ctx, sizes)
	}
	if err != nil {
		return nil, err
	}
	if _, err := in.Body.Apply(*d); err != nil || a.Sizes == nil {
		return a.apply(ctx, &in.Body)
	}
	return a.apply(ctx, &addShardsOn{d.chooseFounders(sizes, in.Body.Count)})
}

// removeShard removes a shard once its log is archived. The log is deleted with the shard, and a restore to the time in which
// the shard had slots needs it.
func (a admin) removeShard(ctx context.Context, in *shardPath) (*body[Accepted], error) {
	o := &RemoveShard{in.Shard}
	d, sizes, err := a.measure(ctx, SizesRequest{Archive: []uint32{in.Shard}})
	if err != nil {
		return nil, err
	}
	if s := d.Shard(in.Shard); s != nil && sizes.awaitsArchive(s) {
		_, err := o.Apply(*d)
		return nil, adminError(cmp.Or(err, refuse("shard %d has no leader that has archived its log, and restores would lack its last writes: "+
			"see larder cluster status and try again, or set backup-log-interval to 0 on all nodes", in.Shard)))
	}
	return a.apply(ctx, o)
}

// chooseFounders returns a founder for each of n new shards: the least loaded of the nodes that report and may lead. It is "" if there is none.
func (d *Document) chooseFounders(sizes *sizeTable, n int) []NodeID {
	founders, used := make([]NodeID, n), newRoom(d, sizes, false).used
	nodes := slices.DeleteFunc(d.upNodes(), func(n Node) bool { return n.ReadsOnly || sizes.nodes[n.ID] == nil })
	for i := range founders {
		if len(nodes) > 0 {
			id := slices.MinFunc(nodes, func(a, b Node) int { return cmp.Compare(used[a.ID].Disk, used[b.ID].Disk) }).ID
			founders[i], used[id] = id, used[id].plus(Size{Disk: minShardWeight})
		}
	}
	return founders
}

// checkRoom returns a refusal if findShortage finds one. It is called with the metadata before and after an Op. If the Op is
// refused, the check is left to the meta group's leader.
func (a admin) checkRoom(ctx context.Context, o Op, evictOption string, findShortage func(before, after *Document, sizes *sizeTable) *shortage) error {
	_, slots := o.(*MigrateSlots)
	d, sizes, err := a.measure(ctx, SizesRequest{SlotWeights: slots})
	if err != nil {
		return err
	}
	if next, err := o.Apply(*d); err == nil {
		if short := findShortage(d, &next, sizes); short != nil {
			return adminError(refuse("%s", short.explain(d, evictOption)))
		}
	}
	return nil
}

// checkMove returns a refusal if the destination of a move has no room.
func (a admin) checkMove(ctx context.Context, o *MoveReplica, evict bool) error {
	return a.checkRoom(ctx, o, evictFlag, func(d, _ *Document, sizes *sizeTable) *shortage {
		r := newRoom(d, sizes, evict)
		if lack := r.lackForReplica(o.To, o.Shard, forRepair); lack != (Size{}) && !r.mayEvictFor(o.To, o.Shard) {
			return &shortage{o.To, o.Shard, lack, r.canEvictFor(o.To, o.Shard)}
		}
		return nil
	})
}

// checkMigration returns a refusal if a node of a migration's target has no room for a second copy of the slots.
func (a admin) checkMigration(ctx context.Context, o *MigrateSlots, evict bool) error {
	return a.checkRoom(ctx, o, evictFlag, func(d, next *Document, sizes *sizeTable) *shortage {
		size, _ := sizes.slotSizes(d, next.Migration(d.NextID).Databases).of(union(o.Slots, nil))
		if size == (Size{}) {
			return nil
		}
		return newRoom(d, sizes, evict).shortageForSlots(o.From, o.To, func(NodeID) Size { return size }, forRunning)
	})
}
