package scratch

import (
	"cmp"
	"math/bits"
	"slices"
)

// maxInsertionSort is the number of records up to which an insertion sort is faster than another pass of the radix sort.
const maxInsertionSort = 24

// sort sorts the records in memory. Their order is total, so it does not depend on the algorithm.
func (l *List) sort() {
	if l.compare != nil && !slices.IsSortedFunc(l.index, l.compareRecords) {
		l.radixSort(l.index)
	}
}

func (l *List) compareRecords(a, b record) int {
	if a.key != b.key {
		return cmp.Compare(a.key, b.key)
	}
	return cmp.Or(l.compare(l.data[a.start:a.end], l.data[b.start:b.end]), cmp.Compare(a.start, b.start), cmp.Compare(a.end, b.end))
}

// radixSort distributes records in place by the highest eight bits in which their keys differ, and then sorts each bucket.
func (l *List) radixSort(records []record) {
	if len(records) <= maxInsertionSort {
		l.insertionSort(records)
		return
	}
	var differing uint64
	for i := range records {
		differing |= records[i].key ^ records[0].key
	}
	if differing == 0 {
		slices.SortFunc(records, l.compareRecords)
		return
	}
	start := 0
	for _, end := range distribute(records, uint(max(bits.Len64(differing)-8, 0))) {
		if end-start > 1 {
			l.radixSort(records[start:end])
		}
		start = end
	}
}

// distribute orders records by the byte of their keys at a shift, and returns the end of each byte's bucket.
func distribute(records []record, shift uint) (ends [256]int) {
	for i := range records {
		ends[byte(records[i].key>>shift)]++
	}
	var next [256]int // in each bucket, the first record that may not belong there
	for b := 1; b < len(ends); b++ {
		next[b] = ends[b-1]
		ends[b] += ends[b-1]
	}
	// Each swap puts one record into its bucket. The other waits for the next round, so that the swaps do not depend on each other.
	for left := len(records); left > 0; {
		for b := range ends {
			left -= ends[b] - next[b]
			for i := next[b]; i < ends[b]; i++ {
				to := &next[byte(records[i].key>>shift)]
				records[i], records[*to] = records[*to], records[i]
				*to++
			}
		}
	}
	return ends
}

func (l *List) insertionSort(records []record) {
	for i := 1; i < len(records); i++ {
		r, at := records[i], i
		for ; at > 0; at-- {
			previous := &records[at-1]
			if previous.key < r.key || previous.key == r.key && l.compareRecords(*previous, r) <= 0 {
				break
			}
			records[at] = *previous
		}
		records[at] = r
	}
}
