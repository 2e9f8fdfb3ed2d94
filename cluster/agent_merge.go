package cluster

// mergeLoop merges the shards of Document.Merging while this node leads the meta group.
func (a *Agent) mergeLoop() {
	for v := range a.opts.Meta.Views(a.ctx, a.opts.Tick) {
		if a.opts.Meta.Leads() && v.Metadata.mayMerge() {
			a.stepMerge(v.Metadata)
		}
	}
}

// stepMerge starts the next reshard of a merge, or ends the merge.
func (a *Agent) stepMerge(d *Document) {
	s, p := d.nextMerge()
	if s == nil {
		a.updateIfSame(d, Document.endMerge)
		return
	}
	sizes := a.sizes.source.collect(a.ctx, d, SizesRequest{SlotWeights: true, Databases: p.Databases}, sizesTimeout)
	if d.missingReport(sizes) != "" {
		return
	}
	next, err := d.beginMerge(sizes, a.opts.Clock().UnixMilli())
	if err == nil {
		_, err = a.checkTraffic(d, &next)
	}
	if err != nil {
		if a.updateIfSame(d, Document.endMerge) {
			a.opts.Logger.Warn("a shard cannot be merged, so it stays", "event", "reshard", "shard", s.ID, "reason", err)
		}
		return
	}
	begun := a.updateIfSame(d, func(d Document) Document {
		d.Reshard, d.AutoBalance, d.PinnedSlots, d.BalanceBytes = next.Reshard, next.AutoBalance, next.PinnedSlots, next.BalanceBytes
		return d
	})
	if begun {
		a.opts.Logger.Info("merging a shard that is no longer needed: beginning "+next.Reshard.String(), "event", "reshard", "shard", s.ID)
	}
}
