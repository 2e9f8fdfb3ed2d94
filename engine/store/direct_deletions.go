package store

import (
	"bytes"
	"sort"
)

// maxExactDeletions is the number of a table's range deletions beyond which those of one slot are joined. Releases up to 0.9.0
// wrote one for each deleted collection.
const maxExactDeletions = 1 << 14

// deletedRanges covers the range deletions of a table. The zero value is empty.
type deletedRanges struct {
	bounds []byte   // ascending keys, back to back: the start of a range, then its exclusive end
	ends   []uint32 // of each key in bounds
}

// add adds a range that follows all others.
func (d *deletedRanges) add(from, to []byte) {
	last := len(d.ends) - 1
	if len(d.ends) >= 2*maxExactDeletions && inSameSlot(d.bound(last), from) {
		d.bounds, d.ends = d.bounds[:d.ends[last-1]], d.ends[:last]
	} else {
		d.addBound(from)
	}
	d.addBound(to)
}

func inSameSlot(a, b []byte) bool { return len(a) >= slotSize && bytes.HasPrefix(b, a[:slotSize]) }

func (d *deletedRanges) addBound(key []byte) {
	d.bounds = append(d.bounds, key...)
	d.ends = append(d.ends, uint32(len(d.bounds)))
}

func (d *deletedRanges) bound(i int) []byte {
	if i == 0 {
		return d.bounds[:d.ends[0]]
	}
	return d.bounds[d.ends[i-1]:d.ends[i]]
}

// contains reports whether a key that begins with stored is in one of the ranges. A compaction may split a range at the key of a record,
// and so within that record's position.
func (d *deletedRanges) contains(stored []byte) bool {
	passed := sort.Search(len(d.ends), func(i int) bool { return bytes.Compare(d.bound(i), stored) > 0 })
	return passed%2 == 1 || passed < len(d.ends) && bytes.HasPrefix(d.bound(passed), stored)
}

// mayCoverKeys reports whether a range begins below the deadline index.
func (d *deletedRanges) mayCoverKeys() bool {
	return len(d.ends) > 0 && bytes.Compare(d.bound(0), []byte{kindDue}) < 0
}

// bytes returns the memory in use.
func (d *deletedRanges) bytes() int64 { return int64(cap(d.bounds) + 4*cap(d.ends)) }
