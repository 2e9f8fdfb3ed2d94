package index

import (
	"errors"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/search/schema"
)

// FirstByNumber returns the n documents of set with the lowest values in a numeric field, or with the highest, by
// walking the field's postings in order. Of equal values, it takes the lowest IDs, or the highest. It returns nil if
// reading the records of all of set is cheaper, or if fewer than n documents have a value.
func (s *Searcher) FirstByNumber(f *schema.Field, descending bool, set *roaring.Bitmap, n int) (first *roaring.Bitmap, err error) {
	size := int64(set.GetCardinality())
	if f.Type != schema.Numeric || f.NoIndex || s.index.hasArrays || n == 0 || float64(n)*float64(s.index.Docs) > float64(size)*float64(size) {
		return nil, nil
	}
	prefix := s.key(fieldList(kindNumber, f))
	it, err := s.snapshot.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: successor(prefix)})
	if err != nil {
		return nil, err
	}
	start, step := it.First, it.Next
	if descending {
		start, step = it.Last, it.Prev
	}
	var found collector
	left := size * postingsPerRecord
	for ok := start(); ok && n > 0 && left > 0 && err == nil; ok = step() {
		if _, id := splitPostingKey(it.Key()); set.Contains(id) {
			found.add(id)
			n--
		}
		left--
		err = s.budget.Tick()
	}
	if err = errors.Join(err, it.Close()); err != nil || n > 0 {
		return nil, err
	}
	return found.finish(), nil
}
