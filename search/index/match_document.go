package index

import (
	"bytes"
	"errors"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/source"
)

// analysisFactor is the approximate memory for analyzing a document, per byte of its values.
const analysisFactor = 8

// MatchDocument evaluates n against a document that differs from its indexed version. It does so by indexing the
// document in memory, as ID 0. If the document matches, it returns a searcher whose RangeDistance describes that ID.
func (s *Searcher) MatchDocument(n query.Node, x *source.Fields) (*Searcher, error) {
	before := s.budget.Used()
	defer func() { s.budget.Shrink(s.budget.Used() - before) }()
	if err := errors.Join(s.budget.Check(), s.budget.Grow(analysisFactor*x.Bytes())); err != nil {
		return nil, err
	}
	a, err := analyze(s.index.Def, x, new(stemCache))
	if err != nil {
		return nil, nil // it will be removed from the index
	}
	c := &memoryCursor{}
	for i := range a.postings {
		p := &a.postings[i]
		value := a.appendValue(nil, p)
		if isSet(p.list) {
			value = (&chunk{1}).append(nil)
		}
		c.records = append(c.records, memoryRecord{appendPostingKey(nil, 0, p.list, 0), value})
	}
	slices.SortFunc(c.records, func(a, b memoryRecord) int { return bytes.Compare(a.key, b.key) })
	single := &Searcher{
		Language: s.Language, budget: s.budget, cursor: c,
		index: &Index{Def: s.index.Def, Stats: Stats{Docs: 1}, nextID: 1, free: roaring.New()},
		Distance: func(_ uint32, f *schema.Field, to []float32) (float64, bool, error) {
			d, ok := x.Distance(f, to, new([]float32))
			return d, ok, nil
		},
	}
	matches, err := single.Match(n, nil)
	if err != nil || matches.IsEmpty() {
		return nil, err
	}
	return single, s.budget.Check()
}

// memoryCursor is a cursor over a sorted slice.
type memoryCursor struct {
	records []memoryRecord
	at, end int
}

type memoryRecord struct{ key, value []byte }

func (c *memoryCursor) search(key []byte) int {
	i, _ := slices.BinarySearchFunc(c.records, key, func(r memoryRecord, key []byte) int { return bytes.Compare(r.key, key) })
	return i
}

func (c *memoryCursor) SetBounds(_, upper []byte) { c.end = c.search(upper) }

func (c *memoryCursor) SeekGE(key []byte) bool {
	c.at = c.search(key)
	return c.at < c.end
}

func (c *memoryCursor) Next() bool {
	c.at++
	return c.at < c.end
}

func (c *memoryCursor) Key() []byte                  { return c.records[c.at].key }
func (c *memoryCursor) ValueAndErr() ([]byte, error) { return c.records[c.at].value, nil }
func (c *memoryCursor) Error() error                 { return nil }
func (c *memoryCursor) Close() error                 { return nil }
