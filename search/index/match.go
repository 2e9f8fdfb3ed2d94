package index

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/larder-db/larder/engine/value/geo"
	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/schema"
)

// Match returns the documents of within that match n. A nil within stands for all documents. The caller owns the result.
func (s *Searcher) Match(n query.Node, within *roaring.Bitmap) (matches *roaring.Bitmap, err error) {
	if err := s.budget.Tick(); err != nil {
		return nil, err
	}
	if within != nil && within.IsEmpty() {
		return roaring.New(), nil
	}
	switch n := n.(type) {
	case *query.All, *query.Optional:
		return s.candidates(within), nil
	case *query.None:
		return roaring.New(), nil
	case *query.And:
		return s.matchAnd(n, within)
	case *query.Or:
		return s.matchOr(n, within)
	case *query.Not:
		matches, err = s.Match(n.Child, within)
		return s.complement(matches, within, err)
	case *query.Missing:
		matches = roaring.New()
		return s.complement(matches, within, s.readSet(matches, fieldList(kindPresent, n.Field)))
	case *query.Present:
		matches, err = s.matchPresent(n.Field)
	case *query.Term:
		matches, err = s.matchTerm(n, within)
	case *query.Tags:
		matches, err = s.matchTags(n)
	case *query.Range:
		matches, err = s.matchRange(n, within)
	case *query.Radius:
		matches, err = s.matchRadius(n)
	case *query.VectorRange:
		matches, err = s.matchVectorRange(n, within)
	default:
		err = fmt.Errorf("unknown query node %T", n)
	}
	if err == nil && within != nil {
		matches.And(within)
	}
	return matches, err
}

// candidates returns a copy of within, or all documents if it is nil.
func (s *Searcher) candidates(within *roaring.Bitmap) *roaring.Bitmap {
	if within == nil {
		return s.All()
	}
	return within.Clone()
}

// complement returns the candidates that are not in set, unless err is set.
func (s *Searcher) complement(set, within *roaring.Bitmap, err error) (*roaring.Bitmap, error) {
	if err != nil {
		return nil, err
	}
	rest := s.candidates(within)
	rest.AndNot(set)
	return rest, nil
}

// matchHolding is Match for a caller that keeps held in memory during the call.
func (s *Searcher) matchHolding(held *roaring.Bitmap, n query.Node, within *roaring.Bitmap) (*roaring.Bitmap, error) {
	if held != nil {
		size := int(held.GetSizeInBytes())
		if err := s.budget.Grow(size); err != nil {
			return nil, err
		}
		defer s.budget.Shrink(size)
	}
	return s.Match(n, within)
}

// cost ranks the children of an And. Each is evaluated within the matches of the cheaper ones.
func cost(n query.Node) (c int) {
	query.Walk(n, func(n query.Node) bool {
		switch n.(type) {
		case *query.Term:
			c = max(c, 1)
		case *query.Range, *query.Radius:
			c = max(c, 2)
		case *query.Not, *query.Missing, *query.Optional, *query.All:
			c = max(c, 3)
		case *query.VectorRange:
			c = max(c, 4)
		}
		return true
	})
	return c
}

func (s *Searcher) matchAnd(n *query.And, within *roaring.Bitmap) (matches *roaring.Bitmap, err error) {
	type ranked struct {
		node query.Node
		cost int
	}
	children := make([]ranked, len(n.Children))
	for i, child := range n.Children {
		children[i] = ranked{child, cost(child)}
	}
	slices.SortStableFunc(children, func(a, b ranked) int { return cmp.Compare(a.cost, b.cost) })
	if len(children) == 0 {
		return s.candidates(within), nil
	}
	matches = within
	for _, child := range children {
		if matches, err = s.matchHolding(matches, child.node, matches); err != nil {
			return nil, err
		}
	}
	if n.Slop >= 0 || n.InOrder {
		return s.matchPhrase(n, matches)
	}
	return matches, nil
}

func (s *Searcher) matchOr(n *query.Or, within *roaring.Bitmap) (*roaring.Bitmap, error) {
	matches := roaring.New()
	for _, child := range n.Children {
		more, err := s.matchHolding(matches, child, within)
		if err != nil {
			return nil, err
		}
		matches.Or(more)
	}
	return matches, nil
}

// readSet adds the IDs of a list that is stored in chunks to set.
func (s *Searcher) readSet(set *roaring.Bitmap, list []byte) error {
	var ids []uint32
	return s.scanList(list, func(_ []byte, number uint32, value []byte) error {
		ids = appendChunkIDs(ids[:0], number, value)
		set.AddMany(ids)
		return nil
	})
}

// readSets adds the IDs of the lists that scanLists selects to set. They must be stored in chunks.
func (s *Searcher) readSets(set *roaring.Bitmap, prefix []byte, accept func(list []byte) bool) error {
	var ids []uint32
	return s.scanLists(prefix, accept, func(_ []byte, number uint32, value []byte) error {
		ids = appendChunkIDs(ids[:0], number, value)
		set.AddMany(ids)
		return nil
	})
}

func anyList([]byte) bool { return true }

func (s *Searcher) matchTags(n *query.Tags) (_ *roaring.Bitmap, err error) {
	matches := roaring.New()
	for _, p := range n.Patterns {
		if p.Kind == query.Literal {
			err = s.readSet(matches, tagList(n.Field, p.Text))
		} else {
			prefix := p.LiteralPrefix()
			err = s.readSets(matches, tagPrefix(n.Field, prefix[:min(len(prefix), maxTagBytes)]), func(list []byte) bool { return p.Matches(tagOf(list)) })
		}
		if err != nil {
			return nil, err
		}
	}
	return matches, nil
}

func (s *Searcher) matchPresent(f *schema.Field) (*roaring.Bitmap, error) {
	matches := roaring.New()
	switch {
	case hasPresence(f):
		return matches, s.readSet(matches, fieldList(kindPresent, f))
	case f.Type == schema.Tag:
		return matches, s.readSets(matches, tagPrefix(f, ""), anyList)
	}
	var points collector
	err := s.scanList(fieldList(kindPoint, f), func(_ []byte, id uint32, _ []byte) error {
		points.add(id)
		return nil
	})
	return points.finish(), err
}

// Tags returns the distinct tags that the documents of set have in a field, in ascending order.
func (s *Searcher) Tags(f *schema.Field, set *roaring.Bitmap) (tags []string, err error) {
	const stringBytes = 32
	var ids []uint32
	err = s.scanLists(tagPrefix(f, ""), anyList, func(list []byte, number uint32, value []byte) error {
		if ids = appendChunkIDs(ids[:0], number, value); !slices.ContainsFunc(ids, set.Contains) {
			return nil
		}
		tags = append(tags, tagOf(list))
		return cmp.Or(s.budget.Grow(len(list)+stringBytes), errNextList)
	})
	return slices.Compact(tags), err
}

// collector builds a set from IDs that arrive in any order. Sorting them first makes the insertions much cheaper.
type collector struct {
	set *roaring.Bitmap
	ids []uint32
}

const collectorIDs = 16 << 10

func (c *collector) add(id uint32) {
	if c.ids = append(c.ids, id); len(c.ids) == collectorIDs {
		c.finish()
	}
}

// finish adds the pending IDs, and returns the set.
func (c *collector) finish() *roaring.Bitmap {
	if c.set == nil {
		c.set = roaring.New()
	}
	slices.Sort(c.ids)
	c.set.AddMany(c.ids)
	c.ids = c.ids[:0]
	return c.set
}

// postingsPerRecord is how many postings can be scanned in the time that one record takes to look up.
const postingsPerRecord = 16

// matchRange scans the range. If that turns out to cost more than reading the records of the candidates, it does that
// instead.
func (s *Searcher) matchRange(n *query.Range, within *roaring.Bitmap) (*roaring.Bitmap, error) {
	lower, upper := s.key(appendNumber(fieldList(kindNumber, n.Field), n.Min)), s.key(appendNumber(fieldList(kindNumber, n.Field), n.Max))
	if n.ExcludeMin {
		lower = successor(lower)
	}
	if !n.ExcludeMax {
		upper = successor(upper)
	}
	left := int64(math.MaxInt64)
	if within != nil && s.snapshot != nil && !s.index.hasArrays {
		if left = int64(within.GetCardinality()); !s.fitsCache(within) {
			left *= postingsPerRecord
		}
	}
	var matches collector
	err := s.scan(lower, upper, func(_ []byte, id uint32, _ []byte) error {
		if left--; left < 0 {
			return errStop
		}
		if within == nil || within.Contains(id) {
			matches.add(id)
		}
		return nil
	})
	if err != nil || left >= 0 {
		return matches.finish(), err
	}
	return s.Select(within, func(r *Record) bool {
		value, _ := r.cell(n.Field)
		if value == nil {
			return false
		}
		v := sortKey(n.Field, string(value)).Number
		return (v > n.Min || v == n.Min && !n.ExcludeMin) && (v < n.Max || v == n.Max && !n.ExcludeMax)
	})
}

// minMetersPerDegree is less than the length of a degree of latitude.
const minMetersPerDegree = 111_000

// matchRadius scans the band of latitudes that contains the circle.
func (s *Searcher) matchRadius(n *query.Radius) (*roaring.Bitmap, error) {
	degrees, center := n.Meters/minMetersPerDegree, geo.Point{Longitude: n.Lon, Latitude: n.Lat}
	lower := s.key(appendNumber(fieldList(kindPoint, n.Field), n.Lat-degrees))
	upper := successor(s.key(appendNumber(fieldList(kindPoint, n.Field), n.Lat+degrees)))
	var matches collector
	err := s.scan(lower, upper, func(list []byte, id uint32, _ []byte) error {
		if geo.Distance(center, geo.Point{Latitude: decodeNumber(list[3:]), Longitude: decodeNumber(list[11:])}) <= n.Meters {
			matches.add(id)
		}
		return nil
	})
	return matches.finish(), err
}
