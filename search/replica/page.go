package replica

import (
	"cmp"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/source"
)

// A page ends after pageHits hits, or when they have reached PageBytes.
const (
	pageHits  = 256
	PageBytes = 256 << 10

	hitBytes  = 128 // memory of a hit without its key and row
	cellBytes = 96
)

// Next returns the next hits. The page may be empty although there are more. Its memory is accounted for until the next
// call.
//
// A document that has changed since the query began is returned with its current values if it still matches, and is
// left out otherwise. If the index has all values of a row, the document is not read, and the row has the earlier values.
func (r *Results) Next() (hits []Hit, more bool, err error) {
	r.budget.Shrink(r.pageBytes)
	r.pageBytes = 0
	err = r.withView(func() (err error) {
		if err := r.preparePage(); err != nil {
			return err
		}
		before := r.budget.Used()
		hits, err = r.readPage()
		r.pageBytes = r.budget.Used() - before
		return err
	})
	return hits, r.left != 0 && (len(r.ranked) > 0 || r.unranked != nil || r.needsRefill()), err
}

// needsRefill reports whether further candidates have to replace those that have stopped matching.
func (r *Results) needsRefill() bool { return len(r.ranked) == 0 && r.dropped > 0 && r.refill != nil }

// preparePage advances the query's time, and finds more candidates if that is necessary.
func (r *Results) preparePage() error {
	if now := r.clock(); now > r.now {
		keys, fields, err := r.searcher.Expired(r.now, now)
		if err != nil {
			return err
		}
		r.now = now
		r.stale.Or(keys) // the TTL may have been renewed since
		r.stale.Or(fields)
	}
	if !r.needsRefill() {
		return nil
	}
	missing := r.dropped
	r.dropped = 0
	return r.refill(missing)
}

// pageCandidates returns the candidates of the next page, without consuming them.
func (r *Results) pageCandidates() []candidate {
	n := cmp.Or(r.pageLimit, pageHits)
	if r.left >= 0 {
		n = min(n, r.left)
	}
	if r.unranked != nil && len(r.ranked) == 0 && n > 0 {
		ids := make([]uint32, n)
		for _, id := range ids[:r.unranked.NextMany(ids)] {
			r.ranked = append(r.ranked, candidate{id: id})
		}
		if len(r.ranked) < n {
			r.unranked = nil
		}
	}
	return r.ranked[:min(n, len(r.ranked))]
}

// pageEntry is what the index has about a candidate.
type pageEntry struct {
	record index.Record
	score  float64
}

// readEntries returns the records and scores of the candidates.
func (r *Results) readEntries(page []candidate) ([]pageEntry, error) {
	entries := make([]pageEntry, len(page))
	known := 0
	for i, c := range page {
		if record, ok := r.records[c.id]; ok {
			entries[i].record = record
			known++
		}
	}
	needsScores := r.Scores || r.Ranked && r.SortBy == "" && r.knn == nil // the scores order the hits of all shards
	if known == len(page) && !needsScores {
		return entries, nil
	}
	order := make([]int, len(page)) // positions in page, by ascending ID
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return int(int64(page[a].id) - int64(page[b].id)) })
	ids := make([]uint32, len(page))
	for i, at := range order {
		ids[i] = page[at].id
	}
	if needsScores {
		scores, err := r.searcher.Scores(r.Scorer, r.terms, ids)
		if err != nil {
			return nil, err
		}
		for i, at := range order {
			entries[at].score = scores[i]
		}
	}
	if known == len(page) {
		return entries, nil
	}
	return entries, r.searcher.Records(ids, func(i int, record *index.Record) error {
		entries[order[i]].record = record.Clone()
		return r.budget.Grow(record.Bytes())
	})
}

func (r *Results) readPage() (hits []Hit, err error) {
	page := r.pageCandidates()
	entries, err := r.readEntries(page)
	if err != nil {
		return nil, err
	}
	hits = make([]Hit, 0, len(page))
	start, prefetched := r.budget.Used(), 0
	r.pageLimit = min(2*r.pageLimit, pageHits)
	for i := range page {
		if r.budget.Used()-start >= PageBytes {
			r.pageLimit = i
			break
		}
		c, e := &page[i], &entries[i]
		hit := Hit{Key: string(e.record.Key), Score: e.score, Distance: c.number, SortKey: c.sortKey()}
		found := !r.stale.Contains(c.id) && r.fillFromRecord(&hit, c.id, &e.record)
		if found {
			err = r.budget.Grow(hit.Row.Bytes())
		} else {
			if i >= prefetched {
				prefetched = i + r.prefetch(entries[i:])
			}
			err = r.read(e.record.Key, !r.NoTouch, func(d *source.Document) (err error) {
				found, err = r.fillFromDocument(&hit, c.id, &e.record, d)
				return err
			})
		}
		if err == nil {
			err = r.budget.Grow(hitBytes + len(hit.Key))
		}
		if err != nil {
			return nil, err
		}
		if r.ranked = r.ranked[1:]; found {
			hits = append(hits, hit)
			r.left -= min(max(r.left, 0), 1)
		} else {
			r.dropped++
		}
	}
	return hits, r.budget.Check()
}

// prefetchKeys is the number of documents whose cold keys are loaded together.
const prefetchKeys = 16

// prefetch starts to load the first of the documents, and returns their number.
func (r *Results) prefetch(entries []pageEntry) int {
	entries = entries[:min(len(entries), prefetchKeys)]
	if len(entries) > 1 && !r.keys.AllWarm() {
		keys := make([]keyspace.Key, len(entries))
		for i := range entries {
			keys[i] = keyspace.Key{DB: keyspace.IndexedDB, Key: entries[i].record.Key}
		}
		r.keys.Prefetch(keys)
	}
	return len(entries)
}

// computed returns the value of a column that does not come from the document. A distance is null if the document is
// not within its range.
func (r *Results) computed(c *column, hit *Hit, ranges *index.Searcher, id uint32) (v aggregate.Value, ok bool) {
	switch {
	case c.distance != nil:
		return distanceValue(c.distance, hit, ranges, id), true
	case c.field != nil:
		return v, false
	case c.Identifier == keyProperty:
		return aggregate.StringValue(hit.Key), true
	case c.Identifier == scoreProperty && r.Scores:
		return aggregate.NumberValue(hit.Score), true
	}
	return v, false
}

func distanceValue(d *distance, hit *Hit, ranges *index.Searcher, id uint32) aggregate.Value {
	if d.inRange == nil {
		return aggregate.NumberValue(hit.Distance)
	}
	if n, ok := ranges.RangeDistance(d.inRange, id); ok {
		return aggregate.NumberValue(n)
	}
	return aggregate.Value{}
}

// fillFromRecord completes a hit without reading the document, and reports whether that was possible.
func (r *Results) fillFromRecord(hit *Hit, id uint32, record *index.Record) bool {
	if r.LoadAll || r.knn != nil && r.sortField != nil && !index.HasCells(r.sortField) {
		return false
	}
	row := make(aggregate.Row, 0, len(r.columns))
	for i := range r.columns {
		c := &r.columns[i]
		v, ok := r.computed(c, hit, r.searcher, id)
		if !ok && c.field != nil && !c.AllValues {
			v, ok = record.Value(c.field)
		}
		if !ok {
			return false
		}
		if v.Kind != aggregate.Null {
			row = append(row, aggregate.Cell{Name: c.Name, Value: v})
		}
	}
	hit.Row = row
	switch {
	case r.knn == nil:
	case r.sortField != nil:
		hit.SortKey = record.SortKey(r.sortField)
	case r.sortBy != nil:
		hit.SortKey = distanceValue(r.sortBy, hit, r.searcher, id)
	}
	return true
}

// fillFromDocument completes a hit, and reports whether the document still matches.
func (r *Results) fillFromDocument(hit *Hit, id uint32, record *index.Record, d *source.Document) (matches bool, err error) {
	fields, ranges := d.Fields(r.def), r.searcher
	if fields.Err != nil || fields.Fingerprint(r.def) != record.Fingerprint {
		if ranges, err = r.searcher.MatchDocument(r.filter, fields); ranges == nil {
			return false, err
		}
		id = 0
		if r.knn != nil {
			to, err := r.knn.Field.Vector.Decode(nil, r.knn.Vector)
			if err != nil {
				return false, err
			}
			if d, ok := fields.Distance(r.knn.Field, to, &r.vector); !ok || d != hit.Distance { // its rank is no longer right
				return false, nil
			}
		}
	}
	switch {
	case r.knn == nil:
	case r.sortField != nil:
		hit.SortKey = index.SortKey(fields, r.sortField)
	case r.sortBy != nil:
		hit.SortKey = distanceValue(r.sortBy, hit, ranges, id)
	}
	for i := range r.columns {
		c := &r.columns[i]
		v, ok := r.computed(c, hit, ranges, id)
		if ok {
			ok = v.Kind != aggregate.Null
		} else if v, ok, err = d.Value(&c.Column, r.budget); err != nil {
			return false, err
		}
		if ok {
			hit.Row = append(hit.Row, aggregate.Cell{Name: c.Name, Value: v})
		}
	}
	if r.LoadAll {
		if hit.Row, err = d.AppendAll(hit.Row, r.def, r.Dialect >= 3, r.budget); err != nil {
			return false, err
		}
	}
	return true, r.budget.Grow(cellBytes * len(r.columns))
}
