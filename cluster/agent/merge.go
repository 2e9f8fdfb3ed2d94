package agent

import (
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// mergeLoop merges the shards of Cluster.Merging while this node leads the meta group.
func (a *Agent) mergeLoop() {
	for v := range a.opts.Meta.Views(a.ctx, a.opts.Tick) {
		if a.opts.Meta.Leads() && plan.MayMerge(v.Metadata) {
			a.stepMerge(v.Metadata)
		}
	}
}

// stepMerge starts the next reshard of a merge, or ends the merge.
func (a *Agent) stepMerge(d *metadata.Cluster) {
	s, p := plan.NextMerge(d)
	if s == nil {
		a.updateIfSame(d, plan.EndMerge)
		return
	}
	sizes := a.sizes.source.Collect(a.ctx, d, plan.SizesRequest{SlotWeights: true, Databases: p.Databases}, sizesTimeout)
	if plan.MissingReport(d, sizes) != "" {
		return
	}
	next, err := plan.BeginMerge(*d, sizes, a.opts.Clock().UnixMilli())
	if err == nil {
		_, err = a.checkTraffic(d, &next)
	}
	if err != nil {
		if a.updateIfSame(d, plan.EndMerge) {
			a.opts.Logger.Warn("a shard cannot be merged, so it stays", "event", "reshard", "shard", s.ID, "reason", err)
		}
		return
	}
	begun := a.updateIfSame(d, func(d metadata.Cluster) metadata.Cluster {
		d.Reshard, d.AutoBalance, d.PinnedSlots, d.BalanceBytes = next.Reshard, next.AutoBalance, next.PinnedSlots, next.BalanceBytes
		return d
	})
	if begun {
		a.opts.Logger.Info("merging a shard that is no longer needed: beginning "+next.Reshard.String(), "event", "reshard", "shard", s.ID)
	}
}
