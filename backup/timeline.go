package backup

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"
)

// When the wall clock steps, dates repeat or are skipped, and each shard logs its own correction. A shard that is created
// later has none. Dates of different shards can therefore not be compared, and neither can their steady times, which have
// different origins.
//
// A timeline puts all shards on one axis, the cluster time, which keeps its pace through every step. It ties each shard to an
// older one at a restore point, whose marker entries are simultaneous (timeline_origin.go). If no clock was corrected, the timeline is
// nil, and cluster times equal dates. All times are in milliseconds.
type timeline map[uint32]*shardClock

// shardClock maps between a shard's log and the cluster time.
type shardClock struct {
	eras        []era
	born, ended int64 // cluster times between which the shard is known to have existed
}

// maxCorrectionDelay is how much later than the first shard the others usually correct their clocks.
const maxCorrectionDelay = 10_000

// distance returns the absolute difference of two times.
func distance(a, b int64) int64 { return max(a-b, b-a) }

// eraAt returns the era of the entry with an index.
func (t timeline) eraAt(shard uint32, index uint64) era {
	if t[shard] == nil {
		return era{from: -never, to: never}
	}
	return t[shard].eras[eraIndex(t[shard].eras, index)]
}

// clusterTime returns the cluster time of an entry with a date.
func (t timeline) clusterTime(shard uint32, index uint64, date int64) int64 {
	return date - t.eraAt(shard, index).shift
}

// instant is a point in the history of the whole cluster.
type instant struct {
	time int64 // cluster time
	date int64 // what the cluster's clock showed
}

// instantOf returns the instant of an entry with a date.
func (t timeline) instantOf(shard uint32, index uint64, date int64) instant {
	return instant{t.clusterTime(shard, index, date), date}
}

// eraDuring returns the era in which a shard was at a cluster time.
func (t timeline) eraDuring(shard uint32, time int64) era {
	if t[shard] != nil {
		for _, e := range slices.Backward(t[shard].eras) {
			if e.from <= time {
				return e
			}
		}
	}
	return t.eraAt(shard, 0)
}

// cutAt returns the cut of a shard's log at an instant.
func (t timeline) cutAt(shard uint32, at instant) Cut {
	e := t.eraDuring(shard, at.time)
	until := at.time + e.shift
	if distance(until, at.date) <= maxClockSkew { // the shard has the cluster's clock
		until = at.date
	}
	return Cut{Until: max(until, 1), EraFirst: e.first, EraEnd: e.end}
}

// buildTimeline sets h.timeline from the corrections and the listed logs.
func (h *History) buildTimeline(ctx context.Context) error {
	h.timeline = nil
	if len(h.corrections) == 0 {
		return nil
	}
	h.timeline = timeline{}
	for _, shard := range slices.Sorted(maps.Keys(h.chains)) {
		c := h.steadyClock(shard)
		if c == nil {
			continue
		}
		origin, err := h.findOrigin(ctx, shard, c)
		if err != nil {
			return err
		}
		c.move(origin)
		h.timeline.add(shard, c)
	}
	return nil
}

// steadyClock returns a shard's clock in its own steady time, or nil if nothing of the shard is listed.
func (h *History) steadyClock(shard uint32) *shardClock {
	runs := slices.DeleteFunc(slices.Clone(h.chains[shard].runs), func(r run) bool { return r.last.Index == 0 })
	if len(runs) == 0 {
		return nil
	}
	c := &shardClock{eras: erasOf(h.corrections[shard])}
	steady := func(index uint64, date int64) int64 { return date - c.eras[eraIndex(c.eras, index)].offset }
	first, last := &runs[0], &runs[len(runs)-1]
	c.born = steady(first.last.Index, first.endClock)
	if len(first.log) > 0 {
		c.born = steady(first.log[0].Last, first.log[0].Clock)
	}
	c.born = min(c.born, c.eras[0].to)
	c.ended = max(steady(last.last.Index, last.endClock), c.eras[len(c.eras)-1].from)
	return c
}

// move adds to all times of the clock, and keeps its dates.
func (c *shardClock) move(by int64) {
	c.born, c.ended = c.born+by, c.ended+by
	for i := range c.eras {
		c.eras[i].move(by)
	}
}

// add adds a shard whose ID exceeds those of the others.
func (t timeline) add(shard uint32, c *shardClock) {
	if len(t) == 0 {
		c.born = -never
		t[shard] = c
		return
	}
	// If the clock was set back while the cluster was down, each shard has measured the step from its own last entry.
	periods := t.periods()
	for i := 1; i < len(c.eras); i++ {
		drift := dateTolerance.Milliseconds()
		for _, p := range periods {
			e := &c.eras[i]
			if distance(p.from+p.shift, e.from+e.shift) <= maxCorrectionDelay && distance(e.shift, p.shift) < distance(drift, 0) {
				drift = e.shift - p.shift
			}
		}
		if drift == dateTolerance.Milliseconds() {
			continue
		}
		c.ended += drift
		for j := i; j < len(c.eras); j++ {
			c.eras[j].move(drift)
		}
	}
	longest := t[t.longestLived()]
	longest.ended = max(longest.ended, c.born) // the cluster has existed in between
	t[shard] = c
}

// longestLived returns the shard whose stored log ends last.
func (t timeline) longestLived() uint32 {
	return slices.MaxFunc(slices.Sorted(maps.Keys(t)), func(a, b uint32) int { return cmp.Compare(t[a].ended, t[b].ended) })
}

// period is a part of the cluster's history in which its clock did not step.
type period struct {
	from, to int64 // cluster times
	shift    int64 // by how much dates were ahead of them
	shard    uint32
	era      era  // of that shard
	mistaken bool // the clock later returned to where it would have been without a preceding step
}

// periods merges the eras of all shards, in the order of their beginnings. The last period lasts to the end of the stored logs.
func (t timeline) periods() (list []period) {
	var all []period
	for _, shard := range slices.Sorted(maps.Keys(t)) {
		c := t[shard]
		for _, e := range c.eras {
			all = append(all, period{from: max(e.from, c.born), to: min(e.to, c.ended), shift: e.shift, shard: shard, era: e})
		}
	}
	slices.SortStableFunc(all, func(a, b period) int { return cmp.Compare(a.from, b.from) })
	for _, p := range all {
		i := slices.IndexFunc(list, func(earlier period) bool { return earlier.hasClockOf(p) && p.from <= earlier.to })
		if i < 0 && p.era.first == 0 && p.to-p.from <= maxCorrectionDelay && len(list) > 0 {
			continue // a new shard that was about to follow a step
		}
		if i < 0 {
			list = append(list, p)
		} else {
			list[i].to = max(list[i].to, p.to)
		}
	}
	if n := len(list); n > 0 {
		list[n-1].to = t[t.longestLived()].ended
	}
	for last := len(list) - 1; last >= 0; {
		first := slices.IndexFunc(list, list[last].hasClockOf)
		for i := first; i < last; i++ {
			list[i].mistaken = !list[i].hasClockOf(list[last])
		}
		last = first - 1
	}
	return list
}

// hasClockOf reports whether the steps between two periods add up to nothing.
func (p period) hasClockOf(other period) bool { return distance(p.shift, other.shift) <= maxClockSkew }

// maxSetbackMargin limits by how much less than a backward step the repair of a clock may be.
const maxSetbackMargin = 12 * time.Hour

// setback returns by how much the clock seems to have been repaired between an instant and the date now, or 0. That is the case if
// it had been set back, and now makes up for most of the step. raftfsm applies the same rule when a replica opens.
func (t timeline) setback(at instant, now int64) (repair int64) {
	for _, p := range t.periods() {
		back := at.time + p.shift - at.date
		isMadeUp := now-at.date >= back-min(back/4, maxSetbackMargin.Milliseconds())
		if p.from <= at.time && !p.mistaken && back > maxClockSkew && isMadeUp {
			repair = max(repair, back)
		}
	}
	return repair
}
