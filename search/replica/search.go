package replica

import (
	"errors"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/source"
)

// Permissions restricts the documents that a query sees.
type Permissions interface {
	// AllowsPrefix reports whether all keys with the prefix are allowed.
	AllowsPrefix(prefix string) bool
	AllowsKey(key []byte) bool
}

// Results is a query in progress. The index that it reads does not change, but documents are read when their page is.
// It is not safe for concurrent use.
type Results struct {
	// Total is the number of matching documents.
	Total int
	// K is that of a KNN query, and -1 for other queries.
	K int
	// ByDistance reports that the hits of a KNN query are already in the order that the query asks for.
	ByDistance bool
	// Statistics is set, in the place of any hits, if the query offers to share them and its scores depend on them.
	Statistics *index.Statistics
	// Tags answers Query.TagsOf.
	Tags []string

	*plan
	keys     *keyspace.Keyspace
	view     *index.View
	searcher *index.Searcher
	budget   *budget.Budget
	clock    func() int64
	now      int64       // as of the current page
	allowed  Permissions // nil if all documents of the index are

	// The hits come from ranked or, if the order does not matter, from unranked.
	ranked   []candidate
	unranked roaring.ManyIntIterable
	left     int                     // hits that the caller still expects; negative for all
	dropped  int                     // candidates that have turned out not to match any more
	refill   func(missing int) error // replaces the used-up candidates with the next ones; nil if there are none

	records      map[uint32]index.Record // that vector searches have read
	placeholders *roaring.Bitmap         // that fail a KNN query if they are among the nearest; may be nil
	stale        *roaring.Bitmap         // documents that are known to differ from their indexed version
	vector       []float32               // buffer
	pageLimit    int                     // candidates for the next page, if large documents have cut pages short; otherwise 0
	pageBytes    int                     // memory of the last page
}

// Search starts a query. It waits until the index reflects all applied entries, and matches documents as of the time
// that now returns. allowed may be nil. The caller must close the results, and release b afterwards.
func (r *Replica) Search(name string, q *Query, allowed Permissions, now func() int64, b *budget.Budget) (*Results, error) {
	if err := b.Grow(len(q.Text)); err != nil {
		return nil, err
	}
	v, x, p, err := r.awaitPlan(name, q, built, b)
	if err == nil && p.awaits(x.Refresh) {
		v.Release()
		v, x, p, err = r.awaitPlan(name, q, refreshed, b)
	}
	if err != nil {
		return nil, err
	}
	b.EndWith(v.Closing())
	res := &Results{K: -1, plan: p, keys: r.keys, view: v, searcher: v.Searcher(x, b), budget: b, clock: now, now: now(), stale: roaring.New(), left: q.Limit}
	for _, prefix := range x.Def.Prefixes {
		if allowed != nil && !allowed.AllowsPrefix(prefix) {
			res.allowed = allowed
		}
	}
	res.searcher.Language, res.searcher.Distance, res.searcher.Global = res.language, res.distanceOf, q.Global
	if err = res.withView(res.evaluate); err != nil {
		v.Release()
		return nil, err
	}
	return res, nil
}

// awaitPlan is awaitView, and resolves a query against the index.
func (r *Replica) awaitPlan(name string, q *Query, want readiness, b *budget.Budget) (*index.View, *index.Index, *plan, error) {
	v, x, err := r.awaitView(name, want, b)
	if err != nil {
		return nil, nil, nil, err
	}
	p, err := newPlan(q, x.Def, b)
	if err != nil {
		v.Release()
		return nil, nil, nil, err
	}
	return v, x, p, nil
}

// StillHas reports whether the index of a query still exists with the same definition, or with further fields.
func (r *Replica) StillHas(res *Results) bool {
	d, spec := findDefinition(r.queue.definitions(), res.def.Name), res.view.Index(res.def.Name).Spec
	return d != nil && (d.Spec == spec || schema.Extends(d.Spec, spec))
}

// Close releases the view of the index.
func (r *Results) Close() { r.view.Release() }

// withView calls read while the index is kept open.
func (r *Results) withView(read func() error) error {
	if err := r.view.Enter(); err != nil {
		return err
	}
	defer r.view.Leave()
	err := errors.Join(read(), r.searcher.Pause())
	if err != nil {
		select {
		case <-r.view.Closing():
			return index.ErrClosed
		default:
		}
	}
	return err
}

// evaluate finds the matching documents, and orders them.
func (r *Results) evaluate() (err error) {
	if r.SharesStatistics && r.needsStatistics() {
		r.Statistics, err = r.searcher.Statistics(r.terms)
		return err
	}
	expired, changed, err := r.searcher.Expired(0, r.now)
	if err != nil {
		return err
	}
	r.searcher.AddHidden(expired)
	var within *roaring.Bitmap
	if r.HasInKeys {
		if within, err = r.searcher.Lookup(r.InKeys); err != nil {
			return err
		}
	}
	changed.AndNot(expired)
	if err := r.checkComplete(within, expired, changed); err != nil {
		return err
	}
	r.stale.Or(changed)
	if _, all := r.filter.(*query.All); all && r.knn != nil && !r.HasInKeys {
		return r.rankNearest(nil, expired)
	}
	if r.HasInKeys {
		changed.And(within)
	}
	matches, err := r.searcher.Match(r.filter, within)
	if err != nil {
		return err
	}
	matches.AndNot(expired)
	if err := r.rematch(matches, changed); err != nil {
		return err
	}
	if r.placeholders != nil {
		matches.Or(r.placeholders)
	}
	if err := r.budget.Grow(int(matches.GetSizeInBytes())); err != nil {
		return err
	}
	if r.searcher.Scored = matches; r.knn != nil {
		return r.rankNearest(matches, nil)
	}
	if r.allowed != nil {
		if matches, err = r.searcher.Select(matches, func(record *index.Record) bool { return r.allowed.AllowsKey(record.Key) }); err != nil {
			return err
		}
	}
	if r.Total = int(matches.GetCardinality()); r.tagField != nil {
		r.Tags, err = r.searcher.Tags(r.tagField, matches)
		return err
	}
	return r.rank(matches)
}

// checkComplete returns an error if the query could match a document that the index has only as a placeholder. It sets r.placeholders.
func (r *Results) checkComplete(within, ignored, changed *roaring.Bitmap) (err error) {
	scope := index.Scope{Filter: r.filter, Within: within, Ignored: ignored, Changed: changed, ListsOversized: r.Oversized}
	if r.knn != nil {
		scope.Nearest = r.knn.Field
	}
	if r.allowed != nil {
		scope.AllowsKey = r.allowed.AllowsKey
	}
	r.placeholders, err = r.searcher.CheckComplete(scope)
	return err
}

// rematch corrects matches for the documents whose hash fields have expired since they were indexed.
func (r *Results) rematch(matches, changed *roaring.Bitmap) error {
	matches.AndNot(changed)
	for it := changed.Iterator(); it.HasNext(); {
		id := it.Next()
		record, err := r.searcher.Record(id)
		if err != nil {
			return err
		}
		err = r.read(record.Key, false, func(d *source.Document) error {
			single, err := r.searcher.MatchDocument(r.filter, d.Fields(r.def))
			if single == nil {
				return err
			}
			matches.Add(id)
			return r.searcher.CopyRangeDistances(id, single)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// read calls visit with the document at key, if it still exists and has the type of the index.
func (r *Results) read(key []byte, touch bool, visit func(d *source.Document) error) error {
	if err := r.budget.Check(); err != nil {
		return err
	}
	return source.Read(r.keys, key, r.now, touch, r.budget, func(d *source.Document) error {
		if !d.IsFor(r.def) {
			return nil
		}
		return visit(d)
	})
}

// Limits on Results.records, which the budget does not count.
const (
	maxKeptRecords     = 128
	maxKeptRecordBytes = 256
)

// distanceOf implements index.Searcher.Distance. It reads the vector from the document.
func (r *Results) distanceOf(id uint32, f *schema.Field, to []float32) (distance float64, ok bool, err error) {
	record, err := r.searcher.Record(id)
	if err != nil || r.allowed != nil && !r.allowed.AllowsKey(record.Key) {
		return 0, false, err
	}
	if r.records == nil {
		r.records = make(map[uint32]index.Record, 16)
	}
	if len(r.records) < maxKeptRecords && record.Bytes() <= maxKeptRecordBytes {
		r.records[id] = record
	}
	err = r.read(record.Key, false, func(d *source.Document) error {
		fields := d.Fields(r.def)
		if fields.Fingerprint(r.def) != record.Fingerprint {
			r.stale.Add(id)
		}
		distance, ok = fields.Distance(f, to, &r.vector)
		return nil
	})
	return distance, ok, err
}
