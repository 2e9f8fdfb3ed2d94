package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"path"
	"slices"
	"time"
)

// A standby cluster applies the log that another cluster stores here (server/node/standby.go). It goes from one complete mark to the next: at
// such a mark, each shard's log was stored up to the mark before the mark itself was. So all shards can reach it, even if the source is lost.
//
// Complete marks are kept apart from those that people name, and are named after their time alone. Of those that are older than a day, one of each
// minute stays.

const (
	standbyFolder = "standby"
	allMarksStay  = 24 * time.Hour
	completeMark  = "complete" // the name that such marks have
)

func completeName(clusterID string, at time.Time) string {
	return path.Join(clusterID, standbyFolder, at.UTC().Format(clockLayout))
}

// PutComplete stores a complete mark of a cluster.
func (p *Place) PutComplete(ctx context.Context, clusterID string, m Mark) error {
	m.Name = completeMark
	text, err := m.encode()
	if err != nil {
		return err
	}
	if !isCluster.MatchString(clusterID) {
		return fmt.Errorf("%.50q is no cluster's ID", clusterID)
	}
	name := completeName(clusterID, time.UnixMilli(m.Time)) + markSuffix
	return p.bucket.put(ctx, name, text)
}

// Complete finds the newest complete mark that is not later than a moment; nil: there is none. Older ones than since are not looked for.
func (p *Place) Complete(ctx context.Context, clusterID string, since, until time.Time) (*Mark, error) {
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

// readComplete reads the complete mark of a time, in Unix milliseconds.
func (p *Place) readComplete(ctx context.Context, clusterID string, at int64) (*Mark, error) {
	name := completeName(clusterID, time.UnixMilli(at)) + markSuffix
	m, err := p.readMark(ctx, name)
	if err == nil && m.Time != at {
		err = fmt.Errorf("%w: it is the mark of %s", ErrDamaged, Moment(m.Time))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return m, nil
}

// completeTimes lists the times of the first complete marks from since to until, both included, in Unix milliseconds.
func (p *Place) completeTimes(ctx context.Context, clusterID string, since, until int64, limit int) (times []int64, err error) {
	first, last := completeName(clusterID, time.UnixMilli(max(since, 0))), completeName(clusterID, time.UnixMilli(max(until, since, 0)))
	// The common prefix keeps the store from sending a full page of later marks.
	err = p.bucket.scan(ctx, commonPrefix(first, last), first, func(o Object) bool {
		at, err := time.Parse(clockLayout+markSuffix, path.Base(o.Name))
		if err != nil {
			return true
		}
		if at.UnixMilli() > until {
			return false
		}
		times = append(times, at.UnixMilli())
		return len(times) < limit
	})
	return times, err
}

// PruneComplete deletes complete marks from before a moment, if there is one, and most of those that are older than a day.
func (p *Place) PruneComplete(ctx context.Context, clusterID string, now, before time.Time) error {
	return p.PruneCompleteSince(ctx, clusterID, time.Time{}, now, before)
}

// PruneCompleteSince is PruneComplete without listing the marks that a successful run at lastRun has thinned out already.
func (p *Place) PruneCompleteSince(ctx context.Context, clusterID string, lastRun, now, before time.Time) error {
	young := now.Add(-allMarksStay).UnixMilli()
	expiry := min(max(before.UnixMilli(), 0), young)
	expired, err := p.completeTimes(ctx, clusterID, 0, expiry-1, math.MaxInt)
	if err != nil {
		return err
	}
	old, err := p.completeTimes(ctx, clusterID, max(expiry, lastRun.Add(-allMarksStay).Truncate(time.Minute).UnixMilli()), young-1, math.MaxInt)
	if err != nil {
		return err
	}
	for i := 1; i < len(old); i++ {
		if minute := time.Minute.Milliseconds(); old[i]/minute == old[i-1]/minute {
			expired = append(expired, old[i])
		}
	}
	for batch := range slices.Chunk(expired, deletedAtOnce) {
		names := make([]string, len(batch))
		for i, at := range batch {
			names[i] = completeName(clusterID, time.UnixMilli(at)) + markSuffix
		}
		if err := p.bucket.remove(ctx, names...); err != nil {
			return err
		}
	}
	return nil
}

// Why a shard's log cannot be followed from a position. Only ErrLogBranch is final: a replica of a bucket receives objects in any order.
var (
	ErrLogHole   = errors.New("a part of the log after it is missing")
	ErrLogBranch = errors.New("the source has lost this entry, and went on without it")
	ErrLogShort  = errors.New("the log has not arrived up to the mark")
)

// Tail reads a shard's log onwards from a position that never goes back. It remembers where to look, so it belongs to one goroutine.
type Tail struct {
	Place   *Place
	Cluster string
	Shard   uint32

	listed   bool
	listFrom uint64 // the index at which the next listing starts
}

// Entries finds the entries after a position up to another one. clock is the shard's clock there. It only lists the bucket: the entries are
// fetched when the sequence is read.
func (t *Tail) Entries(ctx context.Context, after Position, clock int64, to Position) (iter.Seq2[Entry, error], error) {
	runs, err := t.list(ctx, after.Index, to.Index)
	if err != nil {
		return nil, err
	}
	r, err := runBetween(runs, t.Shard, after, to)
	if err != nil {
		return nil, err
	}
	s := ShardPlan{State: &Shard{ID: t.Shard, Index: after.Index, Term: after.Term, Clock: clock}, Log: r.log, Cut: Cut{Index: to.Index}}
	s.trim()
	p := &Plan{place: t.Place}
	return p.Entries(ctx, &s, after.Index), nil
}

// list returns the runs that hold the entries between two indexes.
func (t *Tail) list(ctx context.Context, after, to uint64) ([]run, error) {
	isLast := func(s *Stretch) bool { return s.Last >= to }
	var log []Stretch
	var err error
	if t.listed {
		log, err = t.Place.logRange(ctx, t.Cluster, t.Shard, t.listFrom, isLast)
	} else {
		log, err = t.Place.logAround(ctx, t.Cluster, t.Shard, after, isLast)
	}
	if err != nil {
		return nil, err
	}
	t.listed, t.listFrom = true, max(t.listFrom, overlapStart(log, after))
	runs, _ := runsOf(log)
	return runs, nil
}

// runBetween finds the run that has both positions.
func runBetween(runs []run, shard uint32, after, to Position) (*run, error) {
	why := ErrLogShort
	if len(runs) > 0 && runs[len(runs)-1].first.Index > after.Index {
		why = ErrLogHole
	}
	for i := range runs {
		term, known := runs[i].termAt(after.Index)
		switch {
		case known && term > after.Term:
			why = ErrLogBranch
		case known && term == after.Term && runs[i].has(to):
			return &runs[i], nil
		}
	}
	return nil, fmt.Errorf("shard %d, entry %d: %w", shard, after.Index, why)
}
