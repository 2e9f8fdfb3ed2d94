package store

import (
	"math/bits"
	"slices"
)

const (
	radixBits       = 11
	minRadixRecords = 1 << radixBits
	maxRadixPasses  = 3 // deadlines within 99 days
)

// sortDue sorts records of the deadline index, and returns them in the same or another slice.
//
// A checkpoint adds most of them in the order of their positions. A stable radix sort by deadline therefore leaves
// little to do within each deadline, and is several times faster than comparing whole records.
func sortDue(list []dueRecord) []dueRecord {
	if len(list) < minRadixRecords {
		slices.SortFunc(list, dueRecord.compare)
		return list
	}
	earliest, latest := list[0].at, list[0].at
	for i := range list {
		earliest, latest = min(earliest, list[i].at), max(latest, list[i].at)
	}
	spread := bits.Len64(uint64(latest - earliest))
	if spread > maxRadixPasses*radixBits {
		slices.SortFunc(list, dueRecord.compare)
		return list
	}
	other := make([]dueRecord, len(list))
	for shift := 0; shift < spread; shift += radixBits {
		digit := func(r *dueRecord) uint64 { return uint64(r.at-earliest) >> shift % (1 << radixBits) }
		var next [1 << radixBits]int
		for i := range list {
			next[digit(&list[i])]++
		}
		sum := 0
		for d, count := range next {
			next[d], sum = sum, sum+count
		}
		for i := range list {
			d := digit(&list[i])
			other[next[d]] = list[i]
			next[d]++
		}
		list, other = other, list
	}
	for from, to := 0, 0; from < len(list); from = to {
		for to < len(list) && list[to].at == list[from].at {
			to++
		}
		slices.SortFunc(list[from:to], dueRecord.compare)
	}
	return list
}
