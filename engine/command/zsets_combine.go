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

// combination is the kind of a set operation.
type combination uint8

const (
	zOpUnion combination = iota
	zOpInter
	zOpDiff
)

// aggregation is the AGGREGATE option: how a member's scores in several sources are combined.
type aggregation uint8

const (
	aggregateSum aggregation = iota
	aggregateMin
	aggregateMax
	aggregateCount // the sum of the weights of the sources that contain the member
)

// combine folds score into sum, the aggregate so far. Adding opposite infinities yields 0.
func (a aggregation) combine(sum, score float64) float64 {
	switch {
	case a == aggregateMin && score < sum, a == aggregateMax && score > sum:
		return score
	case a == aggregateSum, a == aggregateCount:
		return zeroIfNaN(sum + score)
	}
	return sum
}

// combineWeighted folds the product of score and weight into sum.
func (a *zSetOperation) combineWeighted(sum, score, weight float64) float64 {
	if a.fused && a.aggregate == aggregateSum { // the products of aggregateCount are exact
		return zeroIfNaN(math.FMA(score, weight, sum))
	}
	return a.aggregate.combine(sum, float64(score*weight)) // the conversion keeps the compiler from fusing
}

func zeroIfNaN(f float64) float64 {
	if math.IsNaN(f) {
		return 0
	}
	return f
}

// members returns the result of the operation in sorted set order.
func (a *zSetOperation) members(tx *keyspace.Tx) scoredList {
	found := newListByScore(tx)
	switch a.combine {
	case zOpDiff:
		a.eachInDifference(found.add)
	case zOpInter:
		a.eachInIntersection(func(m []byte, score float64) bool {
			found.add(m, score)
			return true
		})
	default:
		a.eachInUnion(tx, found.add)
	}
	return found
}

// countIntersection returns the number of members that are in all sources, up to a.limit.
func (a *zSetOperation) countIntersection() (n int64) {
	a.eachInIntersection(func([]byte, float64) bool {
		n++
		return n != a.limit
	})
	return n
}

// sortSourcesBySize sorts the sources, smallest first. That saves work, and fixes the order in which scores are added,
// which affects rounding.
func (a *zSetOperation) sortSourcesBySize() {
	slices.SortStableFunc(a.sources, func(x, y zSource) int { return cmp.Compare(x.size, y.size) })
}

// eachInDifference calls visit for the members of the first source that are in no other source.
func (a *zSetOperation) eachInDifference(visit func(m []byte, score float64)) {
	first, others := &a.sources[0], a.sources[1:]
	for m, score := range a.probes(first, others) {
		has := func(s zSource) bool {
			_, ok := s.score(m)
			return ok
		}
		if !slices.ContainsFunc(others, has) {
			visit(m, score)
		}
	}
}

// eachInIntersection calls visit for the members that are in all sources, until visit returns false.
func (a *zSetOperation) eachInIntersection(visit func(m []byte, score float64) bool) {
	a.sortSourcesBySize()
	first, others := &a.sources[0], a.sources[1:]
members:
	for m, score := range a.probes(first, others) {
		combined := zeroIfNaN(score * first.weight)
		for i := range others {
			score, ok := others[i].score(m)
			if !ok {
				continue members
			}
			combined = a.combineWeighted(combined, score, others[i].weight)
		}
		if !visit(m, combined) {
			return
		}
	}
}

// probes iterates over the members of s in the best permitted order for looking them up in the other sources.
func (a *zSetOperation) probes(s *zSource, others []zSource) iter.Seq2[[]byte, float64] {
	if !a.anyOrder || s.sorted == nil || s.unitScores || !s.sorted.Large() {
		return s.all()
	}
	// A prober holds a leaf, and pays only if that serves several lookups.
	const maxProbers, maxSizeRatio = 8, 8
	for i := range min(len(others), maxProbers) {
		if o := &others[i]; a.keepsLeaves && o.sorted != nil && o.size <= maxSizeRatio*s.size && o.isLarge() {
			o.prober = o.sorted.Prober()
		}
	}
	return s.sorted.ByHash()
}

// eachInUnion calls visit once for each member that is in any source, with its aggregated score.
func (a *zSetOperation) eachInUnion(tx *keyspace.Tx, visit func(m []byte, score float64)) {
	a.sortSourcesBySize()
	largest := &a.sources[len(a.sources)-1]
	if len(a.sources) == 1 || a.sources[len(a.sources)-2].size == 0 {
		for m, score := range largest.all() {
			visit(m, zeroIfNaN(score*largest.weight))
		}
		return
	}
	found, limit := newListByMember(tx), largest.size*maxUnionGrowth
	for i := range a.sources {
		s := &a.sources[i]
		if found.Len()+s.size > limit { // merge early: the command may name one large set thousands of times
			united := newListByMember(tx)
			a.mergeDuplicates(found, united.add)
			found, limit = united, max(limit, united.Len()*maxUnionGrowth)
		}
		for m, score := range s.all() {
			found.add(m, zeroIfNaN(score*s.weight))
		}
	}
	a.mergeDuplicates(found, visit)
}

// maxUnionGrowth limits the records that a union collects before it merges duplicates, as a multiple of the size of the
// largest source or of the result so far.
const maxUnionGrowth = 4

// newListByMember returns a list that yields equal members consecutively, in insertion order.
func newListByMember(tx *keyspace.Tx) scoredList {
	return scoredList{tx.Scratch().Sorted(compareMembers), func(m []byte, _ float64) uint64 { return xxh3.Hash(m) }}
}

// mergeDuplicates calls visit once for each member of a list from newListByMember, with its aggregated score, and
// closes the list.
func (a *zSetOperation) mergeDuplicates(found scoredList, visit func(m []byte, score float64)) {
	defer found.Close()
	var last scoredMember
	started := false
	for m, score := range found.all() {
		if started && bytes.Equal(m, last.member) {
			last.score = a.aggregate.combine(last.score, score)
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

// all iterates over the source's members with their unweighted scores.
func (s *zSource) all() iter.Seq2[[]byte, float64] {
	switch {
	case s.size == 0:
		return func(func([]byte, float64) bool) {}
	case s.sorted != nil && !s.unitScores:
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

// score returns the unweighted score of m, and whether the source contains m.
func (s *zSource) score(m []byte) (float64, bool) {
	switch {
	case s.size == 0:
		return 0, false
	case s.prober != nil:
		return s.prober.Score(m)
	case s.sorted != nil:
		score, ok := s.sorted.Score(m)
		if s.unitScores {
			score = 1
		}
		return score, ok
	}
	return 1, s.plain.Has(m)
}
