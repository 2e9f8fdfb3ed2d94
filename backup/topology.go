package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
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
	last := m.Document.LastShard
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

// HasSnapshot reports whether the backup contains the shard. Otherwise the shard was added later, and starts empty.
func (s *Shard) HasSnapshot() bool { return s.Index > 0 }

// shardIDs returns the restore point's shards in ascending order.
func (m *Mark) shardIDs() []uint32 { return slices.Sorted(maps.Keys(m.Shards)) }

// follows reports whether the restore point is at or after all snapshots of a backup.
func (m *Mark) follows(b *Manifest) bool {
	for shard, at := range m.Shards {
		if b.hasRemoved(shard) || b.startOf(shard).Index > at.Index {
			return false
		}
	}
	return true
}

// loggedShards returns the shards that have an archived log.
func (p *Place) loggedShards(ctx context.Context, clusterID string) (shards []uint32, err error) {
	dirs, err := p.bucket.directories(ctx, path.Join(clusterID, logDir)+"/", "shard-")
	for _, dir := range dirs {
		if id, err := strconv.ParseUint(strings.TrimPrefix(dir, "shard-"), 10, 32); err == nil && id > 0 {
			shards = append(shards, uint32(id))
		}
	}
	return shards, err
}

// addEmptyStates adds the state before the first entry to the states of each shard that was added after a backup. Its
// clock is that of the last such backup, so a log that lacks its beginning has a hole from then on.
func (h *History) addEmptyStates(ctx context.Context, states map[uint32][]Shard) error {
	logged, err := h.place.loggedShards(ctx, h.Cluster)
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
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.shards)), b.hasRemoved)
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
	Mark
	// missed is the time of a later restore point before the target that the stored logs do not reach, or 0.
	missed int64
}

// findAnchor returns the anchor for a restore from a backup up to a time, in Unix milliseconds. It is the backup itself
// if no complete restore point qualifies. Restore points that the logs do not reach are skipped in growing steps.
func (h *History) findAnchor(ctx context.Context, b *Manifest, until int64) (anchor, error) {
	a := anchor{Mark: Mark{Shards: map[uint32]Position{}}}
	for _, s := range b.Shards {
		a.Shards[s.ID] = Position{Index: s.Index, Term: s.Term}
		if b.Marked != 0 && b.Marked <= until {
			a.Shards[s.ID] = s.Mark
		}
	}
	if until < b.Ended {
		return a, nil
	}
	times, err := h.place.completeTimes(ctx, h.Cluster, b.Ended, until, math.MaxInt)
	if err != nil {
		return a, err
	}
	for i, skip := len(times)-1, 1; i >= 0; i, skip = i-skip, 2*skip {
		m, err := h.place.readComplete(ctx, h.Cluster, times[i])
		switch {
		case errors.Is(err, ErrNotFound) || errors.Is(err, ErrDamaged):
		case err != nil:
			return a, err
		case !m.follows(b):
		case h.reaches(b, m):
			a.Mark = *m
			return a, nil
		default:
			a.missed = max(a.missed, m.Time)
		}
	}
	return a, nil
}

// reaches reports whether the listed logs lead from a backup to a restore point.
func (h *History) reaches(b *Manifest, m *Mark) bool {
	for shard, at := range m.Shards {
		if r, _ := h.runOf(b.startOf(shard)); r == nil || !r.contains(at) {
			return false
		}
	}
	return true
}

// shardsAfter returns the anchor's shards, and those that were added later and whose logs are stored from the beginning.
func (h *History) shardsAfter(b *Manifest, a *anchor) []uint32 {
	shards := a.shardIDs()
	last := max(b.lastShard(), shards[len(shards)-1])
	for _, shard := range h.shardsFrom(b) {
		// A log that ends before the anchor belongs to a shard that was added and removed again.
		if r, _ := h.runOf(&Shard{ID: shard}); shard > last && r != nil && len(r.log) > 0 && r.endClock > a.Time {
			shards = append(shards, shard)
		}
	}
	return shards
}

// newShardPlan returns the plan of a shard's whole stored log after a backup, and the run that holds this log.
func (h *History) newShardPlan(b *Manifest, shard uint32) (ShardPlan, *run, error) {
	state := b.startOf(shard)
	r, newest := h.runOf(state)
	if r == nil {
		return ShardPlan{}, nil, fmt.Errorf("shard %d was added after backup %s, and its log is not stored", shard, b.Name)
	}
	return ShardPlan{State: state, Log: r.log, Clock: r.endClock, Newest: newest, Cut: Cut{Index: r.last.Index}}, r, nil
}
