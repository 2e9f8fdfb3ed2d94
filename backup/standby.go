package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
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
	minuteDigits  = len("20060102T1504")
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
	folder := path.Join(clusterID, standbyFolder) + "/"
	after := ""
	if !since.IsZero() {
		after = completeName(clusterID, since)
	}
	names, err := p.completeNames(ctx, folder, after)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Backward(names) {
		if name > completeName(clusterID, until)+markSuffix {
			continue
		}
		m, err := p.readMark(ctx, name)
		switch {
		case errors.Is(err, ErrNotFound): // it was deleted meanwhile
		case err != nil:
			return nil, fmt.Errorf("%s: %w", name, err)
		case m.Time <= until.UnixMilli():
			return m, nil
		}
	}
	return nil, nil
}

// completeNames lists the objects with complete marks, the oldest first.
func (p *Place) completeNames(ctx context.Context, folder, after string) (names []string, err error) {
	objects, err := p.bucket.objectsAfter(ctx, folder, after)
	if err != nil {
		return nil, fmt.Errorf("%s cannot be listed: %w", p.bucket.Describe(), err)
	}
	for name := range objects {
		names = append(names, name)
	}
	slices.Sort(names)
	return names, nil
}

// PruneComplete deletes complete marks from before a moment, if there is one, and most of those that are older than a day.
func (p *Place) PruneComplete(ctx context.Context, clusterID string, now, before time.Time) error {
	folder := path.Join(clusterID, standbyFolder) + "/"
	names, err := p.completeNames(ctx, folder, "")
	if err != nil {
		return err
	}
	var gone []string
	minute := ""
	for _, name := range names {
		if name >= completeName(clusterID, now.Add(-allMarksStay)) {
			break
		}
		of := name[:min(len(name), len(folder)+minuteDigits)]
		if !before.IsZero() && name < completeName(clusterID, before) || of == minute {
			gone = append(gone, name)
		}
		minute = of
	}
	for some := range slices.Chunk(gone, deletedAtOnce) {
		if err := p.bucket.remove(ctx, some...); err != nil {
			return err
		}
	}
	return nil
}

// Why a shard's log cannot be followed from a position.
var (
	ErrLogHole   = errors.New("the log after it is not there any more")
	ErrLogBranch = errors.New("the source has lost this entry, and went on without it")
	// ErrLogShort passes by itself where the bucket is a copy that receives objects in another order than they were stored.
	ErrLogShort = errors.New("the log has not arrived up to the mark")
)

// Tail reads a shard's log onwards from a position that never goes back. It remembers where to look, so it belongs to one goroutine.
type Tail struct {
	Place   *Place
	Cluster string
	Shard   uint32
	from    uint64 // the first entry of the stretch with the last position
}

// Entries finds the entries after a position up to another one. clock is the shard's clock there. It only lists the bucket: the entries are
// fetched when the sequence is read.
func (t *Tail) Entries(ctx context.Context, after Position, clock int64, to Position) (iter.Seq2[Entry, error], error) {
	r, err := t.run(ctx, after, to)
	if t.from > 0 && (errors.Is(err, ErrLogHole) || errors.Is(err, ErrLogShort)) { // a new leader's stretch may begin earlier
		t.from = 0
		r, err = t.run(ctx, after, to)
	}
	if err != nil {
		return nil, err
	}
	s := ShardPlan{State: &Shard{ID: t.Shard, Index: after.Index, Term: after.Term, Clock: clock}, Log: r.log, Cut: Cut{Index: to.Index}}
	if s.trim(); len(s.Log) > 0 {
		t.from = s.Log[0].First // and no later one: the caller may fail, and ask for the same entries again
	}
	p := &Plan{place: t.Place}
	return p.Entries(ctx, &s, after.Index), nil
}

// run finds the run that has both positions.
func (t *Tail) run(ctx context.Context, after, to Position) (*run, error) {
	log, err := t.Place.LogFrom(ctx, t.Cluster, t.Shard, t.from)
	if err != nil {
		return nil, err
	}
	runs, _ := runsOf(log)
	why := ErrLogHole
	for i := range runs {
		r := &runs[i]
		term, known := r.termAt(after.Index)
		switch {
		case !known:
		case term != after.Term:
			why = ErrLogBranch
		case r.has(to):
			return r, nil
		case i == len(runs)-1 && r.last.Index < to.Index:
			why = ErrLogShort
		}
	}
	return nil, fmt.Errorf("shard %d, entry %d: %w", t.Shard, after.Index, why)
}
