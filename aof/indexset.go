package aof

import (
	"slices"
	"sort"
)

// indexRange is the indexes from first to last, inclusive.
type indexRange struct{ first, last uint64 }

// indexSet is a set of entry indexes, as disjoint ranges in ascending order.
type indexSet []indexRange

// search returns the position of the first range that ends at or after index.
func (s indexSet) search(index uint64) int {
	return sort.Search(len(s), func(i int) bool { return s[i].last >= index })
}

func (s indexSet) has(index uint64) bool {
	i := s.search(index)
	return i < len(s) && s[i].first <= index
}

// add inserts an index, which must not be 0.
func (s *indexSet) add(index uint64) {
	if s.has(index) {
		return
	}
	switch i, r := s.search(index), *s; {
	case i > 0 && r[i-1].last == index-1:
		r[i-1].last = index
	case i < len(r) && r[i].first == index+1:
		r[i].first = index
	default:
		*s = slices.Insert(r, i, indexRange{index, index})
	}
}

// remove deletes the indexes from first to last.
func (s *indexSet) remove(first, last uint64) {
	from := s.search(first)
	to := from
	var rest []indexRange
	for ; to < len(*s) && (*s)[to].first <= last; to++ {
		r := (*s)[to]
		if r.first < first {
			rest = append(rest, indexRange{r.first, first - 1})
		}
		if r.last > last {
			rest = append(rest, indexRange{last + 1, r.last})
		}
	}
	*s = slices.Replace(*s, from, to, rest...)
}
