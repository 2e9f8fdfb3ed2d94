package backup

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Shards may be added and removed after a backup. Their IDs only rise, so a shard that a backup lacks was either removed
// before it or added after it. An added shard has no snapshot, and is restored by replaying its log from the first entry.
//
// A restore point lists the shards that existed at its time. A plan for any other target starts from an anchor: the last
// restore point before the target that the stored logs reach. The plan has the anchor's shards, and those that were
// created between the anchor and the target (handover.go).

// lastShard returns the highest shard ID that the cluster had assigned when the backup was taken.
func (m *Manifest) lastShard() uint32 {
	last := m.Metadata.LastShard
	for _, s := range m.Shards {
		last = max(last, s.ID)
	}
	return last
}

// hasRemoved reports whether the shard was removed before the backup.
func (m *Manifest) hasRemoved(shard uint32) bool {
	return shard <= m.lastShard() && m.shard(shard) == nil
}

// startOf returns the state from which a shard is restored: its snapshot, or the empty state before its first entry.
func (m *Manifest) startOf(shard uint32) *Shard {
	if s := m.shard(shard); s != nil {
		return s
	}
	return &Shard{ID: shard}
}

// lastClock returns the highest clock of the backup's snapshots, in Unix milliseconds.
func (m *Manifest) lastClock() (ms int64) {
	for _, s := range m.Shards {
		ms = max(ms, s.Clock)
	}
	return ms
}

// HasSnapshot reports whether the backup contains the shard. Otherwise the shard was added or emptied later, and starts empty.
func (s *Shard) HasSnapshot() bool { return len(s.Parts) > 0 }

// shardIDs returns the restore point's shards in ascending order.
func (m *RestorePoint) shardIDs() []uint32 { return slices.Sorted(maps.Keys(m.Shards)) }

// loggedShards returns the shards that have an archived log.
func (p *Location) loggedShards(ctx context.Context, clusterID string) (shards []uint32, err error) {
	dirs, err := p.bucket.directories(ctx, path.Join(clusterID, logDir)+"/", "shard-")
	for _, dir := range dirs {
		if shard, ok := parseShardDir(dir); ok {
			shards = append(shards, shard)
		}
	}
	return shards, err
}

// parseShardDir returns the ID in a name such as shard-1.
func parseShardDir(name string) (shard uint32, ok bool) {
	digits, ok := strings.CutPrefix(name, "shard-")
	id, err := strconv.ParseUint(digits, 10, 32)
	return uint32(id), ok && err == nil && id > 0
}

// addEmptyStates adds the state before the first entry to the states of each shard that was added after a backup. Its
// clock is that of the last such backup, so a log that lacks its beginning has a hole from then on.
func (h *History) addEmptyStates(ctx context.Context, states map[uint32][]Shard) error {
	logged, err := h.location.loggedShards(ctx, h.Cluster)
	for _, shard := range logged {
		for _, b := range slices.Backward(h.Backups) {
			if b.isReadable() && shard > b.Manifest.lastShard() {
				states[shard] = append(states[shard], Shard{ID: shard, Clock: b.Manifest.lastClock()})
				break
			}
		}
	}
	return err
}

// shardsFrom returns the shards of a backup, and those with a log that were added later, in ascending order.
func (h *History) shardsFrom(b *Manifest) []uint32 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.chains)), b.hasRemoved)
}

// backupWithout returns the first intact backup that was taken after the shard's removal, or nil.
func (h *History) backupWithout(shard uint32) *Backup {
	for _, b := range h.Backups {
		if b.Whole() && b.Manifest.hasRemoved(shard) {
			return b
		}
	}
	return nil
}

// anchor is a state of the cluster in which each slot has one owner, and which a plan passes on the way to its target.
type anchor struct {
	RestorePoint
	// isComplete is true for a complete restore point, and false for the backup's own state.
	isComplete bool
	// missed is the last restore point before the target that the listed logs do not reach, or nil.
	missed *RestorePoint
}

// backupAnchor returns the backup's restore point if the plan's cuts include it, and otherwise its snapshots.
func (h *History) backupAnchor(p *Plan) anchor {
	m := p.Backup.Manifest
	a := anchor{RestorePoint: *m.snapshots()}
	endsEarlier := func(s ShardPlan) bool { return s.lastIndex() < s.State.RestorePoint.Index }
	if m.Marked != 0 && !slices.ContainsFunc(p.Shards, endsEarlier) && !h.abandons(m.markers()) {
		a.Shards = m.markers()
	}
	return a
}

// markers returns the positions of the backup's restore point, which are zero if it has none.
func (m *Manifest) markers() map[uint32]Position {
	positions := map[uint32]Position{}
	for _, s := range m.Shards {
		positions[s.ID] = s.RestorePoint
	}
	return positions
}

// findAnchor returns the last complete restore point that the plan's cuts include, or else its backupAnchor. Restore points that
// the logs do not reach are skipped in growing steps. until is the date of the cuts.
func (h *History) findAnchor(ctx context.Context, p *Plan, until int64) (anchor, error) {
	a := h.backupAnchor(p)
	times, err := h.pointsUpTo(ctx, p, until)
	if err != nil {
		return a, err
	}
	for i, skip := len(times)-1, 1; i >= 0; i -= skip {
		point, err := h.points.read(ctx, times[i])
		if err != nil || point.predates(p.Backup.Manifest) {
			return a, err
		}
		switch h.locate(p, &point.RestorePoint) {
		case included:
			a.RestorePoint, a.isComplete = point.RestorePoint, true
			return a, nil
		case unreached:
			if a.missed != nil {
				skip *= 2
			} else {
				a.missed = &point.RestorePoint
			}
		}
	}
	return a, nil
}

// anchorTime returns the cluster time at which the anchor's shards were listed, as far as the names of log chunks confirm it.
func (h *History) anchorTime(a *anchor) int64 {
	latest := int64(-never)
	if !a.isComplete {
		return latest
	}
	for shard, at := range a.Shards {
		time := h.timeline.clusterTime(shard, at.Index, a.Time)
		r := h.chainOf(shard).runOf(at)
		if i := r.chunkOf(at.Index); i >= 0 {
			time = min(time, h.timeline.clusterTime(shard, r.log[i].Last, r.log[i].Clock))
			if i > 0 && r.log[i-1].Last < at.Index {
				time = max(time, h.timeline.clusterTime(shard, r.log[i-1].Last, r.log[i-1].Clock))
			}
		}
		latest = max(latest, time)
	}
	return latest
}

// shardsAfter returns the anchor's shards, and those that were added later and whose logs are stored from the beginning.
func (h *History) shardsAfter(b *Manifest, a *anchor) []uint32 {
	shards := a.shardIDs()
	last, listedAt := max(b.lastShard(), shards[len(shards)-1]), h.anchorTime(a)
	for _, shard := range h.shardsFrom(b) {
		r := h.runOf(&Shard{ID: shard})
		if shard <= last || r == nil || len(r.log) == 0 {
			continue
		}
		if h.endOf(shard, h.chainOf(shard).lastRunFrom(r)).time > listedAt { // otherwise the shard was added and removed again
			shards = append(shards, shard)
		}
	}
	return shards
}

// endOf returns the instant of the last entry of a shard's run.
func (h *History) endOf(shard uint32, r *run) instant {
	return h.timeline.instantOf(shard, r.last.Index, r.endClock)
}

// newShardPlan returns the plan of a shard's stored log after a backup, and the run that holds this log. It begins with the shard's
// last empty start up to an index instead, if that follows the backup. The error wraps ErrBranch if the snapshot is abandoned.
func (h *History) newShardPlan(b *Manifest, shard uint32, upTo uint64) (ShardPlan, *run, error) {
	c, state := h.chainOf(shard), b.startOf(shard)
	r := c.runOf(state.position())
	if empty := c.emptyStartBetween(state.Index, upTo); empty != nil {
		r, state = empty, &Shard{ID: shard, Index: empty.first.Index, Term: empty.first.Term, Clock: empty.log[0].Clock}
	}
	switch {
	case c.abandons(state.position()):
		return ShardPlan{}, nil, fmt.Errorf("shard %d of backup %s: %w", shard, b.Name, ErrBranch)
	case r == nil:
		return ShardPlan{}, nil, fmt.Errorf("shard %d was added after backup %s, and its log is not stored", shard, b.Name)
	}
	s := ShardPlan{State: state, Log: r.log, Clock: r.endClock, Newest: c.isNewest(r), Cut: Cut{Index: r.last.Index}, runEnd: r.last.Index}
	return s, r, nil
}
