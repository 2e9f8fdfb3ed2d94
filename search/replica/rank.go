package replica

import (
	"cmp"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/source"
)

// candidate is a matching document whose row has not been read yet.
type candidate struct {
	id uint32
	// number is the distance in a KNN query, and else the score or the numeric sort key. text is any other sort key.
	kind   aggregate.Kind
	number float64
	text   string
}

const (
	candidateBytes = 32
	// spareCandidates are ranked beyond the limit. They replace documents that stop matching while the query runs.
	spareCandidates = 16
	// maxSpareCandidates limits their number, which grows each time that they run out.
	maxSpareCandidates = 4096
)

func (c *candidate) sortKey() aggregate.Value {
	return aggregate.Value{Kind: c.kind, Number: c.number, Text: c.text}
}

// rankNearest runs the KNN clause.
func (r *Results) rankNearest(allow, deny *roaring.Bitmap) error {
	if err := r.findNearest(r.knn.K, allow, deny); err != nil {
		return err
	}
	r.Total, r.K = len(r.ranked), r.knn.K
	r.ByDistance = r.SortBy == "" || r.SortBy == r.knn.As && !r.Descending
	if !r.ByDistance && r.left != 0 {
		r.left = -1
	}
	return nil
}

// findNearest makes the k nearest documents the candidates.
func (r *Results) findNearest(k int, allow, deny *roaring.Bitmap) error {
	knn := *r.knn
	knn.K = k
	neighbors, err := r.searcher.Nearest(&knn, allow, deny)
	if err == nil {
		err = r.budget.Grow(len(neighbors) * candidateBytes)
	}
	if err != nil {
		return err
	}
	r.ranked, r.refill = make([]candidate, len(neighbors)), nil
	for i, n := range neighbors {
		if r.placeholders != nil && r.placeholders.Contains(n.ID) {
			return r.searcher.IncompleteError(n.ID)
		}
		r.ranked[i] = candidate{id: n.ID, number: n.Distance}
	}
	if len(neighbors) == k {
		r.refill = func(missing int) error {
			for _, n := range neighbors {
				if allow != nil {
					allow.Remove(n.ID)
				} else {
					deny.Add(n.ID)
				}
			}
			return r.findNearest(missing, allow, deny)
		}
	}
	return nil
}

// rank orders the matches of a query without a KNN clause.
func (r *Results) rank(matches *roaring.Bitmap) (err error) {
	if r.left == 0 {
		return nil
	}
	if r.left > 0 {
		r.left -= r.Skip
	}
	if !r.Ranked || r.SortBy == "" && (len(r.terms) == 0 || r.Scorer == index.DocScore) {
		if r.Skip >= r.Total {
			return nil
		}
		if r.Skip > 0 {
			first, err := matches.Select(uint32(r.Skip))
			if err != nil {
				return err
			}
			matches.RemoveRange(0, uint64(first))
		}
		r.unranked = matches.ManyIterator()
		return nil
	}
	if r.Limit < 0 {
		return r.findFirst(matches, r.Total, r.Skip)
	}
	return r.findFirst(matches, r.Limit, r.Skip)
}

// findFirst makes the first n of the matches the candidates, except for the first skip.
func (r *Results) findFirst(matches *roaring.Bitmap, n, skip int) error {
	size := int(matches.GetCardinality())
	top := topCandidates{Results: r, limit: min(n+spareCandidates, size), descending: r.Descending || r.SortBy == ""}
	contenders := matches
	if r.sortField != nil && r.stale.IsEmpty() {
		first, err := r.searcher.FirstByNumber(r.sortField, r.Descending, matches, top.limit)
		if err != nil {
			return err
		} else if first != nil {
			contenders = first
		}
	}
	if err := index.EachWindow(contenders, top.addWindow); err != nil {
		return err
	}
	top.trim()
	r.ranked, r.refill = top.list[min(skip, len(top.list)):], nil
	if top.limit < size {
		r.refill = func(missing int) error {
			for _, c := range top.list {
				matches.Remove(c.id)
			}
			return r.findFirst(matches, missing+min(len(top.list)-skip, maxSpareCandidates), 0)
		}
	}
	return nil
}

// topCandidates keeps the first candidates in the order of a query. It sorts and trims them whenever there are twice as
// many as needed.
type topCandidates struct {
	*Results
	limit      int
	descending bool
	list       []candidate
	trimmed    bool // list[limit-1] is the last candidate that can be part of the result
}

// compare breaks ties by ID, in the direction of SORTBY.
func (t *topCandidates) compare(a, b candidate) int {
	if c := CompareSortKeys(a.sortKey(), b.sortKey(), t.descending); c != 0 {
		return c
	}
	if t.Descending {
		return cmp.Compare(b.id, a.id)
	}
	return cmp.Compare(a.id, b.id)
}

func (t *topCandidates) add(id uint32, key aggregate.Value) error {
	c := candidate{id: id, kind: key.Kind, number: key.Number, text: key.Text}
	if t.trimmed && t.compare(c, t.list[t.limit-1]) > 0 {
		return nil
	}
	if err := t.budget.Grow(candidateBytes + len(c.text)); err != nil {
		return err
	}
	if t.list = append(t.list, c); len(t.list) >= 2*t.limit {
		t.trim()
	}
	return nil
}

func (t *topCandidates) trim() {
	slices.SortFunc(t.list, t.compare)
	if len(t.list) < t.limit {
		return
	}
	for _, c := range t.list[t.limit:] {
		t.budget.Shrink(candidateBytes + len(c.text))
	}
	t.list, t.trimmed = t.list[:t.limit], true
}

// addWindow computes the sort keys or scores of ascending IDs, and adds them.
func (t *topCandidates) addWindow(ids []uint32) (err error) {
	switch f := t.sortField; {
	case t.sortBy != nil:
		for _, id := range ids {
			key := aggregate.Value{}
			if d, ok := t.searcher.RangeDistance(t.sortBy.inRange, id); ok {
				key = aggregate.NumberValue(d)
			}
			if err := t.add(id, key); err != nil {
				return err
			}
		}
		return t.budget.Check()
	case f == nil:
		scores, err := t.searcher.Scores(t.Scorer, t.terms, ids)
		for i := 0; i < len(scores) && err == nil; i++ {
			err = t.add(ids[i], aggregate.NumberValue(scores[i]))
		}
		return err
	default:
		return t.searcher.Records(ids, func(i int, record *index.Record) error {
			if index.HasCells(f) && !t.stale.Contains(ids[i]) {
				return t.add(ids[i], record.SortKey(f))
			}
			return t.read(record.Key, false, func(d *source.Document) error {
				return t.add(ids[i], index.SortKey(d.Fields(t.def), f))
			})
		})
	}
}
