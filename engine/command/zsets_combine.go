package command

import (
	"bytes"
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/keyspace"
)

// combination says which members a combined set has.
type combination uint8

const (
	zUnited    combination = iota // those of any source
	zCommon                       // those of all sources
	zRemaining                    // those of the first source that no other has
)

// aggregation says how the scores of one member in several sources become one.
type aggregation uint8

const (
	sumOf aggregation = iota
	lowestOf
	highestOf
	countOf // the sum of the weights of the sources that have it
)

// of is the combined score of a member that has the score sum so far. Infinities that cancel each other give 0.
func (a aggregation) of(sum, score float64) float64 {
	switch {
	case a == lowestOf && score < sum, a == highestOf && score > sum:
		return score
	case a == sumOf, a == countOf:
		return zeroIfNaN(sum + score)
	}
	return sum
}

func zeroIfNaN(f float64) float64 {
	if math.IsNaN(f) {
		return 0
	}
	return f
}

// members returns the combined set, in order.
func (a *zAlgebra) members(tx *keyspace.Tx) scoredList {
	found := newListByScore(tx)
	switch a.combine {
	case zRemaining:
		a.eachRemaining(found.add)
	case zCommon:
		a.eachCommon(func(m []byte, score float64) bool {
			found.add(m, score)
			return true
		})
	default:
		a.eachUnited(tx, found.add)
	}
	return found
}

// countCommon is how many members all sources have, counted up to the limit.
func (a *zAlgebra) countCommon() (n int64) {
	a.eachCommon(func([]byte, float64) bool {
		n++
		return n != a.limit
	})
	return n
}

// smallestFirst orders the sources by size. That saves work, and it settles in which order scores are added up, which
// can be seen in their last digits.
func (a *zAlgebra) smallestFirst() {
	slices.SortStableFunc(a.sources, func(x, y zSource) int { return cmp.Compare(x.size, y.size) })
}

// eachRemaining visits the members that only the first source has.
func (a *zAlgebra) eachRemaining(visit func(m []byte, score float64)) {
	first, others := &a.sources[0], a.sources[1:]
	for m, score := range a.probes(first) {
		has := func(s zSource) bool {
			_, ok := s.score(m)
			return ok
		}
		if !slices.ContainsFunc(others, has) {
			visit(m, score)
		}
	}
}

// eachCommon visits the members that all sources have, until visit wants no more.
func (a *zAlgebra) eachCommon(visit func(m []byte, score float64) bool) {
	a.smallestFirst()
	first, others := &a.sources[0], a.sources[1:]
members:
	for m, score := range a.probes(first) {
		combined := zeroIfNaN(score * first.weight)
		for i := range others {
			score, ok := others[i].score(m)
			if !ok {
				continue members
			}
			combined = a.aggregate.of(combined, score*others[i].weight)
		}
		if !visit(m, combined) {
			return
		}
	}
}

// probes yields the members of a source that are to be looked up in the others.
func (a *zAlgebra) probes(s *zSource) iter.Seq2[[]byte, float64] {
	if a.anyOrder && s.sorted != nil && !s.ones && s.sorted.Large() {
		return s.sorted.ByHash()
	}
	return s.all()
}

// eachUnited visits the members that any source has.
func (a *zAlgebra) eachUnited(tx *keyspace.Tx, visit func(m []byte, score float64)) {
	a.smallestFirst()
	largest := &a.sources[len(a.sources)-1]
	if len(a.sources) == 1 || a.sources[len(a.sources)-2].size == 0 {
		for m, score := range largest.all() {
			visit(m, zeroIfNaN(score*largest.weight))
		}
		return
	}
	found, limit := newListByMember(tx), largest.size*maxRepeats
	for i := range a.sources {
		s := &a.sources[i]
		if found.Len()+s.size > limit { // one large set may be named thousands of times
			united := newListByMember(tx)
			a.unite(found, united.add)
			found, limit = united, max(limit, united.Len()*maxRepeats)
		}
		for m, score := range s.all() {
			found.add(m, zeroIfNaN(score*s.weight))
		}
	}
	a.unite(found, visit)
}

// maxRepeats bounds the members that a union gathers before it unites the equal ones, as a multiple of the largest source or the result.
const maxRepeats = 4

// newListByMember returns a list that yields equal members together, in the order of insertion.
func newListByMember(tx *keyspace.Tx) scoredList {
	return scoredList{tx.Scratch().Sorted(compareMembers), func(m []byte, _ float64) uint64 { return xxh3.Hash(m) }}
}

// unite visits each member of a list by member once, with the aggregate of its scores, and closes the list.
func (a *zAlgebra) unite(found scoredList, visit func(m []byte, score float64)) {
	defer found.Close()
	var last scoredMember
	started := false
	for m, score := range found.all() {
		if started && bytes.Equal(m, last.member) {
			last.score = a.aggregate.of(last.score, score)
			continue
		}
		if started {
			visit(last.member, last.score)
		}
		last, started = scoredMember{append(last.member[:0], m...), score}, true
	}
	if started {
		visit(last.member, last.score)
	}
}

// all are the source's members with their scores, not weighted.
func (s *zSource) all() iter.Seq2[[]byte, float64] {
	switch {
	case s.size == 0:
		return func(func([]byte, float64) bool) {}
	case s.sorted != nil && !s.ones:
		return s.sorted.From(0)
	}
	return func(yield func([]byte, float64) bool) {
		if s.sorted != nil {
			for m := range s.sorted.From(0) {
				if !yield(m, 1) {
					return
				}
			}
			return
		}
		for m := range s.plain.All() {
			if !yield(m, 1) {
				return
			}
		}
	}
}

// score is a member's score, not weighted.
func (s *zSource) score(m []byte) (float64, bool) {
	switch {
	case s.size == 0:
		return 0, false
	case s.sorted != nil:
		score, ok := s.sorted.Score(m)
		if s.ones {
			score = 1
		}
		return score, ok
	}
	return 1, s.plain.Has(m)
}
