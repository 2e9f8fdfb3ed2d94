package backup

import (
	"context"
	"math"
	"slices"
	"sync"
)

// Complete restore points are named after their dates, so their names only suggest where to search. Their positions decide.

// point is a complete restore point without its users. It has no shards if it is damaged or has been deleted.
type point struct {
	RestorePoint
	hasUsers  bool
	isDamaged bool
}

// predates reports whether the restore point is before a backup by both position and date. That ends a backward search of
// pointsUpTo, whose list has either order.
func (p *point) predates(b *Manifest) bool {
	return len(p.Shards) > 0 && !p.follows(b) && p.Time < b.Begun-dateTolerance.Milliseconds()
}

// pointCache reads each complete restore point of a cluster once.
type pointCache struct {
	location *Location
	cluster  string
	byTime   map[int64]*point
	listed   dateRange // of the last call of list
	times    []int64   // its result
}

// pointReadConcurrency is the number of restore points that are read concurrently.
const pointReadConcurrency = 16

// list returns the times of the complete restore points in a range of dates.
func (c *pointCache) list(ctx context.Context, dates dateRange) ([]int64, error) {
	if dates != c.listed {
		times, err := c.location.completeTimes(ctx, c.cluster, dates.from, dates.to, math.MaxInt)
		if err != nil {
			return nil, err
		}
		c.listed, c.times = dates, times
	}
	return slices.Clone(c.times), nil
}

// read returns the complete restore point with a time.
func (c *pointCache) read(ctx context.Context, at int64) (*point, error) {
	err := c.readAll(ctx, []int64{at})
	return c.byTime[at], err
}

// readAll adds the complete restore points with the given times to c.byTime.
func (c *pointCache) readAll(ctx context.Context, times []int64) error {
	if c.byTime == nil {
		c.byTime = map[int64]*point{}
	}
	missing := slices.DeleteFunc(slices.Clone(times), func(at int64) bool { return c.byTime[at] != nil })
	for batch := range slices.Chunk(missing, pointReadConcurrency) {
		points, faults := make([]*RestorePoint, len(batch)), make([]error, len(batch))
		var reading sync.WaitGroup
		for i, at := range batch {
			reading.Go(func() { points[i], faults[i] = c.location.readComplete(ctx, c.cluster, at) })
		}
		reading.Wait()
		for i, at := range batch {
			switch m, err := points[i], faults[i]; {
			case err == nil:
				c.byTime[at] = &point{RestorePoint: RestorePoint{Time: at, Shards: m.Shards, Version: m.Version}, hasUsers: m.HasUsers()}
			case resultOf(err).isLost():
				c.byTime[at] = &point{RestorePoint: RestorePoint{Time: at}, isDamaged: resultOf(err) == objectDamaged}
			default:
				return err
			}
		}
	}
	return nil
}

// pointsUpTo returns, in the order of the log, the times of the complete restore points that may lie between a plan's backup and its
// cuts. until is the date of the cuts. If the order of the dates is in doubt, it reads all these restore points.
func (h *History) pointsUpTo(ctx context.Context, p *Plan, until int64) ([]int64, error) {
	dates, isOrdered := h.datesOf(p)
	dates.from -= dateTolerance.Milliseconds()
	if isOrdered {
		dates.to = until
	} else {
		dates.to = max(until, dates.to+dateTolerance.Milliseconds())
	}
	times, err := h.points.list(ctx, dates)
	if err == nil && len(times) == 0 { // the clock of the node that stores them may be behind those of the shards
		times, err = h.location.completeTimes(ctx, h.Cluster, 0, min(dates.from, dates.to), math.MaxInt)
		times = times[max(len(times)-1, 0):]
	}
	if err != nil || len(times) == 0 {
		return nil, err
	}
	if isOrdered {
		last, err := h.points.read(ctx, times[len(times)-1])
		if err != nil || !h.isPostdatedPoint(p, &last.RestorePoint) {
			return times, err
		}
	}
	if err := h.points.readAll(ctx, times); err != nil {
		return nil, err
	}
	slices.SortFunc(times, func(a, b int64) int {
		return compareRestorePoints(&h.points.byTime[a].RestorePoint, &h.points.byTime[b].RestorePoint)
	})
	return times, nil
}

// datesOf returns the range of the dates in a plan's logs. isOrdered is false if a clock has stepped or was wrong in them.
func (h *History) datesOf(p *Plan) (dates dateRange, isOrdered bool) {
	dates, isOrdered = dateRange{never, -never}, true
	for _, s := range p.Shards {
		clock := s.State.Clock
		if s.State.HasSnapshot() {
			dates.extend(clock)
		}
		for _, l := range s.Log {
			dates.extend(l.Clock)
			isOrdered = isOrdered && l.Clock >= clock-maxClockSkew
			clock = l.Clock
		}
		if dates.extendOver(h.corrections[s.State.ID], s.State.Index, s.lastIndex()) {
			isOrdered = false
		}
		for _, e := range h.clockErrors[s.State.ID] {
			if e.Last > s.State.Index && e.First <= s.lastIndex() {
				dates.extend(e.From, e.To)
				isOrdered = false
			}
		}
	}
	cuts, b := p.lastPositions(), p.Backup.Manifest
	for shard, list := range h.corrections {
		_, isPlanned := cuts[shard]
		wasRemoved := !isPlanned && !b.hasRemoved(shard) && shard < p.Shards[len(p.Shards)-1].State.ID
		if wasRemoved && dates.extendOver(list, b.startOf(shard).Index, never) {
			isOrdered = false
		}
	}
	return dates, isOrdered
}

// isPostdatedPoint reports whether a restore point is dated well after entries that follow it in a plan.
func (h *History) isPostdatedPoint(p *Plan, m *RestorePoint) bool {
	return m.precedes(p.lastPositions()) && m.Time > h.lastInstant(p).date+dateTolerance.Milliseconds()
}

// lastPositions returns the index of each cut, with a term that no restore point exceeds.
func (p *Plan) lastPositions() map[uint32]Position {
	positions := map[uint32]Position{}
	for _, s := range p.Shards {
		positions[s.State.ID] = Position{Index: s.lastIndex(), Term: math.MaxUint64}
	}
	return positions
}

// placement is where a restore point lies in relation to a plan.
type placement int

const (
	excluded  placement = iota // before the backup, after a cut, or on an abandoned branch
	included                   // between the backup and the cuts
	unreached                  // after the end of a log that the plan replays in full
)

// locate returns where a restore point lies in relation to a plan.
func (h *History) locate(p *Plan, m *RestorePoint) placement {
	b, cuts, result := p.Backup.Manifest, p.lastPositions(), included
	if len(m.Shards) == 0 || h.abandons(m.Shards) {
		return excluded
	}
	if !m.follows(b) {
		for shard, at := range m.Shards {
			if h.chainOf(shard).endsBefore(at) { // it is on a later branch, which the listing has missed
				return unreached
			}
		}
		return excluded
	}
	for shard, at := range m.Shards {
		cut, isPlanned := cuts[shard]
		switch _, r, _ := h.newShardPlan(b, shard, at.Index); {
		case r == nil || !isPlanned && shard > p.Shards[len(p.Shards)-1].State.ID:
			result = unreached
		case isPlanned && cut.Index < min(at.Index, r.last.Index) && !h.chainOf(shard).endsBefore(at):
			return excluded
		case !r.contains(at):
			result = unreached
		}
	}
	return result
}

// planUsers sets Goal.UsersAt to the last complete restore point before the target, and Goal.UsersMark.
func (h *History) planUsers(ctx context.Context, p *Plan, q request) error {
	if q.isBackupAlone() {
		return nil
	}
	isNewest := !slices.ContainsFunc(p.Shards, func(s ShardPlan) bool { return !s.Newest })
	until := q.lastDate()
	switch {
	case q.restorePoint != nil:
		until = q.restorePoint.Time
		if q.restorePoint.HasUsers() {
			p.Goal.UsersMark = q.restorePoint.ID()
		}
	case q.at == nil && (q.Index > 0 || !isNewest):
		until = h.lastInstant(p).date
	}
	times, err := h.pointsUpTo(ctx, p, until)
	if err != nil {
		return err
	}
	var found int64
	for _, at := range slices.Backward(times) {
		point, err := h.points.read(ctx, at)
		if err != nil {
			return err
		}
		if point.predates(p.Backup.Manifest) {
			break
		}
		// An idle cluster stores the same positions again, and its users may change in between.
		where := h.locate(p, &point.RestorePoint)
		isBefore := at <= until || where == included && point.precedes(p.lastPositions())
		if isBefore && (where == included || where == unreached && isNewest) {
			found = at
			if point.hasUsers && point.supersedes(p.Backup.Manifest) {
				p.Goal.UsersAt = at
			}
			break
		}
	}
	for _, at := range times { // a damaged restore point may be the right one, and Plan.Users then reports it
		if point := h.points.byTime[at]; point != nil && point.isDamaged && found < at && at <= until {
			p.Goal.UsersAt = at
		}
	}
	return nil
}
