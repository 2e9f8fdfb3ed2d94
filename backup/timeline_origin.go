package backup

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/command"
)

// This file places a shard on a timeline, by an entry that is simultaneous with one of an older shard.

const (
	// maxMarkerDelay is how long after a marker entry its log chunk usually ends, including clock skew.
	maxMarkerDelay = 5000
	// maxBirthPoints limits the restore points that are read to find the first one with a new shard.
	maxBirthPoints = 32
	// maxBirthChunks limits the log chunks that are read to find the first handover to a new shard.
	maxBirthChunks = 32
)

// findOrigin returns the cluster time at which a shard's steady time was 0. c is in that steady time.
func (h *History) findOrigin(ctx context.Context, shard uint32, c *shardClock) (int64, error) {
	if len(h.timeline) == 0 {
		return c.eras[0].offset, nil
	}
	for _, b := range h.Backups {
		if !b.isReadable() || b.Manifest.Marked == 0 {
			continue
		}
		markers := map[uint32]markerEntry{}
		for _, s := range Alone(b).Shards {
			markers[s.State.ID] = markerEntry{s.Cut.Index, logPoint{s.Cut.Index, s.Clock}}
		}
		if origin, ok := h.timeline.originAt(markers, shard, c); ok {
			return origin, nil
		}
	}
	for _, e := range c.eras {
		since := max(e.from, c.born) + e.shift - maxCorrectionDelay
		times, err := h.location.completeTimes(ctx, h.Cluster, since, maxRestorePointTime, maxBirthPoints)
		if err != nil {
			return 0, err
		}
		for _, at := range times {
			point, err := h.points.read(ctx, at)
			if err != nil {
				return 0, err
			}
			if origin, ok := h.timeline.originAt(h.markersOf(&point.RestorePoint), shard, c); ok {
				return origin, nil
			}
		}
	}
	markers, err := h.firstHandover(ctx, shard)
	if err != nil && resultOf(err) != objectDamaged && !errors.Is(err, ErrLocked) {
		return 0, err
	}
	if origin, ok := h.timeline.originAt(markers, shard, c); ok {
		return origin, nil
	}
	return h.timeline.guessOrigin(c), nil
}

// firstHandover returns the entries before which a shard first took slots, and a shard of the timeline released them. The result
// has fewer shards if those entries are not stored.
func (h *History) firstHandover(ctx context.Context, shard uint32) (map[uint32]markerEntry, error) {
	markers := map[uint32]markerEntry{}
	r := h.runOf(&Shard{ID: shard})
	if r == nil {
		return markers, nil
	}
	taken, found, err := h.findStep(ctx, r.log[:min(len(r.log), maxBirthChunks)], func(s slotStep) bool { return s.name == command.SlotsOwn })
	if !found {
		return markers, err
	}
	markers[shard] = markerEntry{taken.before.index, taken.before}
	isRelease := func(s slotStep) bool { return s.name == command.SlotsDisown && s.migration == taken.migration }
	since, until := taken.before.clock-maxCorrectionDelay, taken.before.clock+maxCorrectionDelay
	for _, older := range slices.Sorted(maps.Keys(h.timeline)) {
		var near []LogChunk
		for _, r := range h.chains[older].runs {
			for i, chunk := range r.log {
				if datesOfChunk(r.log, i, h.corrections[older]).overlaps(since, until) {
					near = append(near, chunk)
				}
			}
		}
		released, found, err := h.findStep(ctx, near, isRelease)
		if found {
			markers[older] = markerEntry{released.before.index, released.before}
		}
		if found || err != nil {
			return markers, err
		}
	}
	return markers, nil
}

// findStep returns the first step of a migration in some log chunks that matches.
func (h *History) findStep(ctx context.Context, chunks []LogChunk, matches func(slotStep) bool) (_ slotStep, found bool, err error) {
	p := &Plan{location: h.location}
	for _, chunk := range chunks {
		if chunk.Pieces > 0 {
			continue
		}
		steps, err := p.readSlotSteps(ctx, &ShardPlan{State: &Shard{}, Log: []LogChunk{chunk}, Cut: Cut{Index: chunk.Last}}, chunk.First-1)
		if err != nil {
			return slotStep{}, false, err
		}
		if i := slices.IndexFunc(steps, matches); i >= 0 {
			return steps[i], true, nil
		}
	}
	return slotStep{}, false, nil
}

// markerEntry is a shard's entry for a restore point, or for a handover.
type markerEntry struct {
	index    uint64
	chunkEnd logPoint // the first entry from index on whose date is known from a name
}

// markersOf returns those markers of a restore point that are in the listed logs.
func (h *History) markersOf(m *RestorePoint) map[uint32]markerEntry {
	markers := map[uint32]markerEntry{}
	for shard, at := range m.Shards {
		if r := h.chainOf(shard).runOf(at); r != nil && at.Index > r.first.Index {
			chunk := &r.log[r.chunkOf(at.Index)]
			markers[shard] = markerEntry{at.Index, logPoint{chunk.Last, chunk.Clock}}
		}
	}
	return markers
}

// originAt implements findOrigin for one restore point. ok is false unless that has the shard and one of the timeline.
func (t timeline) originAt(markers map[uint32]markerEntry, shard uint32, c *shardClock) (origin int64, ok bool) {
	own, has := markers[shard]
	for _, older := range slices.Sorted(maps.Keys(markers)) {
		if !has || t[older] == nil {
			continue
		}
		other := markers[older]
		steady := own.chunkEnd.clock - c.eras[eraIndex(c.eras, own.chunkEnd.index)].offset
		now := t.clusterTime(older, other.chunkEnd.index, other.chunkEnd.clock)
		// The two shards had the same date, unless one of them was about to correct its clock.
		ownShift, ownNext := c.shiftsAt(own.index, steady)
		otherShift, otherNext := t[older].shiftsAt(other.index, now)
		origin = ownShift - otherShift
		for _, alternative := range []int64{ownNext - otherShift, ownShift - otherNext} {
			if distance(origin, now-steady) > max(distance(alternative, now-steady), maxMarkerDelay) {
				origin = alternative
			}
		}
		return origin, true
	}
	return 0, false
}

// shiftsAt returns the shift of the era of an entry, and that of the next era if it begins soon after the given time.
func (c *shardClock) shiftsAt(index uint64, time int64) (shift, next int64) {
	i := eraIndex(c.eras, index)
	if i+1 < len(c.eras) && c.eras[i].to <= time+maxCorrectionDelay {
		return c.eras[i].shift, c.eras[i+1].shift
	}
	return c.eras[i].shift, c.eras[i].shift
}

// guessOrigin implements findOrigin for a shard that is in no restore point and no stored handover. Among
// the periods that showed the date of its creation, it takes the one that ends as the shard's first era does, or else the last.
func (t timeline) guessOrigin(c *shardClock) int64 {
	periods := t.periods()
	own, best := c.eras[0], periods[len(periods)-1]
	isBornIn := func(p period) bool {
		born := c.born + own.shift - p.shift
		return p.from-maxCorrectionDelay <= born && born <= p.to+dateTolerance.Milliseconds()
	}
	endsWith := func(p period) bool { return distance(p.to+p.shift, own.to+own.shift) <= maxCorrectionDelay }
	for _, p := range periods {
		if isBornIn(p) && (endsWith(p) || !isBornIn(best) || !endsWith(best)) {
			best = p
		}
	}
	return own.shift - best.shift
}
