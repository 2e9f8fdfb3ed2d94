package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"path"
	"slices"
	"time"
)

// A standby cluster applies the log that its source cluster archives (server/internal/storage/standby). It advances from one
// complete restore point to the next. A restore point is complete if it was stored after every shard's log had been
// stored up to it, so all shards can reach it even if the source is lost.
//
// Complete restore points are stored separately from those that users name, and are identified by their time alone.
// Those older than a day are thinned to the last of each minute. That one has the users for all the time until the next,
// which may never come.

const (
	standbyDir               = "standby"
	thinRestorePointsAfter   = 24 * time.Hour
	completeRestorePointName = "complete" // RestorePoint.Name of every complete restore point
)

// completeName returns the object name of the complete restore point at the given time, without its suffix.
func completeName(clusterID string, at time.Time) string {
	return path.Join(clusterID, standbyDir, at.UTC().Format(clockLayout))
}

// maxCompleteAttempts is the number of consecutive milliseconds that PutComplete tries.
const maxCompleteAttempts = 16

// PutComplete stores a complete restore point of a cluster. After the clock was set back, an earlier restore point may have the same
// time. The new one then takes the next free millisecond.
func (p *Location) PutComplete(ctx context.Context, clusterID string, m RestorePoint) error {
	if !clusterIDPattern.MatchString(clusterID) {
		return fmt.Errorf("%.50q is not a cluster ID", clusterID)
	}
	m.Name = completeRestorePointName
	for attempt := 1; ; attempt++ {
		text, err := m.encode()
		if err != nil {
			return err
		}
		err = p.bucket.put(ctx, completeName(clusterID, time.UnixMilli(m.Time))+restorePointSuffix, text)
		if !errors.Is(err, ErrExists) || attempt == maxCompleteAttempts {
			return err
		}
		m.Time++
	}
}

// Complete returns the newest complete restore point from since to until, inclusive, or nil if there is none.
func (p *Location) Complete(ctx context.Context, clusterID string, since, until time.Time) (*RestorePoint, error) {
	times, err := p.completeTimes(ctx, clusterID, since.UnixMilli(), until.UnixMilli(), math.MaxInt)
	if err != nil {
		return nil, err
	}
	for _, at := range slices.Backward(times) {
		if m, err := p.readComplete(ctx, clusterID, at); !errors.Is(err, ErrNotFound) { // otherwise it was deleted since the listing
			return m, err
		}
	}
	return nil, nil
}

// readComplete reads the complete restore point with the given time, in Unix milliseconds.
func (p *Location) readComplete(ctx context.Context, clusterID string, at int64) (*RestorePoint, error) {
	name := completeName(clusterID, time.UnixMilli(at)) + restorePointSuffix
	m, err := p.readRestorePoint(ctx, name)
	if err == nil && m.Time != at {
		err = fmt.Errorf("%w: it contains the restore point at %s", ErrDamaged, Moment(m.Time))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return m, nil
}

// completeTimes returns the times of the first limit complete restore points from since to until, inclusive, in Unix
// milliseconds.
func (p *Location) completeTimes(ctx context.Context, clusterID string, since, until int64, limit int) (times []int64, err error) {
	err = p.scanComplete(ctx, clusterID, since, until, func(at int64) bool {
		times = append(times, at)
		return len(times) < limit
	})
	return times, err
}

// scanComplete visits the times of the complete restore points from since to until, inclusive, until visit returns false.
func (p *Location) scanComplete(ctx context.Context, clusterID string, since, until int64, visit func(at int64) bool) error {
	until = min(until, maxRestorePointTime)
	first, last := completeName(clusterID, time.UnixMilli(max(since, 0))), completeName(clusterID, time.UnixMilli(max(until, since, 0)))
	// The common prefix keeps the store from sending a full page of later restore points.
	return p.bucket.scan(ctx, commonPrefix(first, last), first, func(o Object) bool {
		at, err := time.Parse(clockLayout+restorePointSuffix, path.Base(o.Name))
		if err != nil {
			return true
		}
		return at.UnixMilli() <= until && visit(at.UnixMilli())
	})
}

// PruneCompleteSince deletes complete restore points that are more than a day old: all that precede before, and all but the
// last of each minute among the rest. A minute that the clock has shown twice counts as two. before may be zero.
// It skips the range that a successful run at lastRun has already thinned.
func (p *Location) PruneCompleteSince(ctx context.Context, clusterID string, lastRun, now, before time.Time) error {
	return p.pruneComplete(ctx, clusterID, lastRun, now, before.UnixMilli(), nil)
}

// pruneComplete implements PruneCompleteSince. Restore points in the kept ranges are only thinned, even if they precede before.
func (p *Location) pruneComplete(ctx context.Context, clusterID string, lastRun, now time.Time, before int64, kept []dateRange) error {
	young := now.Add(-thinRestorePointsAfter).UnixMilli()
	expiry := min(max(before, 0), young)
	early, err := p.completeTimes(ctx, clusterID, 0, expiry-1, math.MaxInt)
	if err != nil {
		return err
	}
	var expired, spared []int64
	for _, at := range early {
		if slices.ContainsFunc(kept, func(r dateRange) bool { return r.overlaps(at, at) }) {
			spared = append(spared, at)
		} else {
			expired = append(expired, at)
		}
	}
	old, err := p.completeTimes(ctx, clusterID, max(expiry, lastRun.Add(-thinRestorePointsAfter).Truncate(time.Minute).UnixMilli()), young-1, math.MaxInt)
	if err != nil {
		return err
	}
	surplus, err := p.surplusPoints(ctx, clusterID, append(spared, old...))
	if err != nil {
		return err
	}
	expired = append(expired, surplus...)
	for batch := range slices.Chunk(expired, deleteBatchSize) {
		names := make([]string, len(batch))
		for i, at := range batch {
			names[i] = completeName(clusterID, time.UnixMilli(at)) + restorePointSuffix
		}
		if err := p.bucket.remove(ctx, names...); err != nil {
			return err
		}
	}
	return nil
}

// surplusPoints returns the times, out of a sorted list, of the complete restore points that are not the last of their minute and era.
func (p *Location) surplusPoints(ctx context.Context, clusterID string, times []int64) (surplus []int64, err error) {
	if len(times) < 2 {
		return nil, nil
	}
	corrections, err := p.listCorrections(ctx, clusterID)
	if err != nil {
		return nil, err
	}
	all := slices.Concat(slices.Collect(maps.Values(corrections))...)
	repeated := slices.DeleteFunc(slices.Clone(times), func(at int64) bool {
		return !slices.ContainsFunc(all, func(c correction) bool { return c.steady+c.newOffset <= at && at <= c.steady+c.oldOffset })
	})
	points := pointCache{location: p, cluster: clusterID}
	if err := points.readAll(ctx, repeated); err != nil {
		return nil, err
	}
	type slot struct {
		minute      int64
		corrections int // that precede the restore point
	}
	taken := map[slot]bool{}
	for _, at := range slices.Backward(times) {
		s := slot{minute: at / time.Minute.Milliseconds()}
		for _, c := range all {
			if point := points.byTime[at]; point != nil && c.index <= point.Shards[c.shard].Index {
				s.corrections++
			}
		}
		if taken[s] {
			surplus = append(surplus, at)
		}
		taken[s] = true
	}
	return surplus, nil
}

// Reasons why a shard's log cannot be read from a position. Only ErrLogBranch is permanent, because a replicated bucket
// receives objects in any order.
var (
	ErrLogHole   = errors.New("a part of the log after it is missing")
	ErrLogBranch = errors.New("the source has lost this entry and continued without it")
	ErrLogShort  = errors.New("the log has not been archived up to the restore point")
)

// Tail reads a shard's archived log from a position that only advances. It remembers where its next listing starts, and
// is not safe for concurrent use.
type Tail struct {
	Location *Location
	Cluster  string
	Shard    uint32

	listed   bool
	listFrom uint64 // the index at which the next listing starts
}

// Entries returns the entries after position after, up to and including to. clock is the shard's clock at after. The
// call only lists the bucket; the chunks are fetched as the sequence is consumed.
func (t *Tail) Entries(ctx context.Context, after Position, clock int64, to Position) (iter.Seq2[Entry, error], error) {
	c, err := t.listChain(ctx, after.Index, to.Index, nil)
	if err != nil {
		return nil, err
	}
	r, err := t.runBetween(c, after, to)
	if err != nil {
		return nil, err
	}
	s := ShardPlan{State: &Shard{ID: t.Shard, Index: after.Index, Term: after.Term, Clock: clock}, Log: r.log, Cut: Cut{Index: to.Index}}
	s.trimLog()
	p := &Plan{location: t.Location}
	return p.Entries(ctx, &s, after.Index), nil
}

// listChain returns the chain of the entries between two indexes, and advances the start of the next listing.
func (t *Tail) listChain(ctx context.Context, after, to uint64, branches []Branch) (*chain, error) {
	isLast := func(s *LogChunk) bool { return s.Last >= to }
	var log []LogChunk
	var err error
	if t.listed {
		log, err = t.Location.logRange(ctx, t.Cluster, t.Shard, t.listFrom, isLast)
	} else {
		log, err = t.Location.logAround(ctx, t.Cluster, t.Shard, after, isLast)
	}
	if err != nil {
		return nil, err
	}
	t.listed, t.listFrom = true, max(t.listFrom, overlapStart(log, after))
	return planChain(shardObjects{log: log, branches: branches}), nil
}

// runBetween is chain.runBetween with an error that names the position.
func (t *Tail) runBetween(c *chain, after, to Position) (*run, error) {
	r, err := c.runBetween(after, to)
	if err != nil {
		return nil, fmt.Errorf("shard %d, entry %d: %w", t.Shard, after.Index, err)
	}
	return r, nil
}
