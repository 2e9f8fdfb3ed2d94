package backup

import (
	"context"
	"fmt"
	"slices"
)

// PlanShard returns a plan for the newest stored state of one shard, whatever the states of the others. It is for a running
// cluster, whose metadata determines the shard's slots. The error wraps ErrNoBackup if no intact backup leads to such a state.
func (h *History) PlanShard(ctx context.Context, shard uint32) (*Plan, Position, error) {
	if err := h.listShard(ctx, shard); err != nil {
		return nil, Position{}, err
	}
	var best *Plan
	var last Position
	for _, b := range slices.Backward(h.Backups) {
		if !b.Whole() || b.Manifest.hasRemoved(shard) {
			continue
		}
		s, r, err := h.newShardPlan(b.Manifest, shard)
		if err != nil || r.last.Index == 0 || best != nil && comparePositions(r.last, last) <= 0 {
			continue
		}
		s.trimLog()
		best, last = &Plan{Backup: b, Shards: []ShardPlan{s}, place: h.place}, r.last
	}
	if best == nil {
		return nil, last, fmt.Errorf("%s: %w of shard %d", h.place.bucket.Describe(), ErrNoBackup, shard)
	}
	if err := best.checkStorage(ctx); err != nil {
		return nil, last, err
	}
	return best, last, best.checkKeys()
}

// listShard is listLog for the whole log of one shard. It builds no timeline.
func (h *History) listShard(ctx context.Context, shard uint32) error {
	log, err := h.place.logAround(ctx, h.Cluster, shard, 0, nil)
	if err != nil {
		return err
	}
	var states []Shard
	for _, b := range h.Backups {
		if !b.isReadable() || b.Manifest.hasRemoved(shard) {
			continue
		}
		s := b.Manifest.startOf(shard)
		states = append(states, *s)
		if s.HasSnapshot() {
			own, _ := b.Manifest.logOf(s) // validated with the manifest
			log = append(log, own...)
		}
	}
	runs, _ := buildRuns(log)
	h.shards, h.partial = map[uint32][]run{shard: attachSnapshots(runs, states)}, true
	return nil
}
