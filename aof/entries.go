package aof

import (
	"math"

	"github.com/larder-db/larder/internal/invariants"
)

// entries is the in-memory index of a shard's live entries, whose Raft indexes are contiguous.
type entries struct {
	first     uint64 // meaningless while empty
	locations locations
	bytes     int64
	damaged   indexSet // the entries that cannot be read
	// bySegment has an element for each segment that holds live entries of the shard.
	bySegment map[uint32]*segmentUsage
}

// segmentUsage describes a shard's live entries in one segment.
type segmentUsage struct {
	segment *segment
	live    int
	end     int64 // highest end offset of any of the shard's entries; exceeds the segment's size after a large entry
}

// freedEntries is the number of entries that were removed from a segment.
type freedEntries struct {
	segment *segment
	count   int
}

func newEntries() entries { return entries{bySegment: make(map[uint32]*segmentUsage)} }

func (e *entries) count() uint64 { return uint64(e.locations.n) }
func (e *entries) empty() bool   { return e.locations.n == 0 }

// firstIndex returns the first entry's index. Like lastIndex, it returns 0 if there are no entries.
func (e *entries) firstIndex() uint64 {
	if e.empty() {
		return 0
	}
	return e.first
}

func (e *entries) lastIndex() uint64 {
	if e.empty() {
		return 0
	}
	return e.first + e.count() - 1
}

func (e *entries) has(index uint64) bool {
	return !e.empty() && index >= e.first && index-e.first < e.count()
}

// find returns an entry's location and segment, and whether the entry exists.
func (e *entries) find(index uint64) (location, *segment, bool) {
	if !e.has(index) {
		return location{}, nil, false
	}
	p := *e.locations.at(int(index - e.first))
	return p, e.bySegment[p.segment].segment, true
}

// oldest returns the first segment that holds an entry, or nil.
func (e *entries) oldest() *segment {
	var oldest *segment
	for _, s := range e.bySegment {
		if oldest == nil || s.segment.seq < oldest.seq {
			oldest = s.segment
		}
	}
	return oldest
}

// addUsage accounts for a new entry at p in segment s.
func (e *entries) addUsage(s *segment, p location) {
	e.bytes += p.size()
	sh := e.bySegment[s.seq]
	if sh == nil {
		sh = &segmentUsage{segment: s}
		e.bySegment[s.seq] = sh
	}
	sh.live++
	sh.end = max(sh.end, p.offset()+p.size())
}

// canAppend reports whether an entry with this index may be pushed.
func (e *entries) canAppend(index uint64) bool {
	return index > 0 && (e.empty() || index == e.lastIndex()+1)
}

// push appends an entry.
func (e *entries) push(index uint64, s *segment, p location) {
	invariants.Check(e.empty() || index == e.lastIndex()+1, "the indexes of a shard's entries have a gap")
	invariants.Check(p.segment == s.seq, "an entry is counted in another segment than its own")
	if e.empty() {
		e.first = index
	}
	e.locations.pushBack(p)
	e.addUsage(s, p)
}

// carry moves an existing entry to a new location, where it is not damaged. It appends the freed original to out.
func (e *entries) carry(index uint64, s *segment, p location, out []freedEntries) []freedEntries {
	invariants.Check(e.has(index), "an entry is carried that the shard does not have")
	old := e.locations.at(int(index - e.first))
	out = e.subtractUsage(*old, 1, out)
	*old = p
	e.addUsage(s, p)
	e.damaged.remove(index, index)
	return out
}

// subtractUsage subtracts count entries from the usage of p's segment and adds them to out. It subtracts only the
// size of p from e.bytes; the caller subtracts the sizes of the other entries.
func (e *entries) subtractUsage(p location, count int, out []freedEntries) []freedEntries {
	e.bytes -= p.size()
	sh := e.bySegment[p.segment]
	sh.live -= count
	invariants.Check(sh.live >= 0 && e.bytes >= 0, "a shard has freed more entries than it had")
	if sh.live == 0 {
		delete(e.bySegment, p.segment)
	}
	if n := len(out); n > 0 && out[n-1].segment == sh.segment {
		out[n-1].count += count
		return out
	}
	return append(out, freedEntries{segment: sh.segment, count: count})
}

// cutBelow drops the entries below index, and appends their per-segment counts to out.
func (e *entries) cutBelow(index uint64, out []freedEntries) []freedEntries {
	if e.empty() || index <= e.first {
		return out
	}
	k := int(min(index-e.first, e.count()))
	out = e.subtractRange(0, k, out)
	e.locations.dropFront(k)
	e.first += uint64(k)
	e.damaged.remove(0, index-1)
	return out
}

// truncateFrom drops the entries at and after index, and appends their per-segment counts to out.
func (e *entries) truncateFrom(index uint64, out []freedEntries) []freedEntries {
	if e.empty() || index > e.lastIndex() {
		return out
	}
	k := int(e.lastIndex() - max(index, e.first) + 1)
	out = e.subtractRange(e.locations.n-k, k, out)
	e.locations.dropBack(k)
	e.damaged.remove(index, math.MaxUint64)
	return out
}

// subtractRange calls subtractUsage for the k entries starting at position i, once per run of entries in the same
// segment.
func (e *entries) subtractRange(i, k int, out []freedEntries) []freedEntries {
	for k > 0 {
		head := *e.locations.at(i)
		run := 1
		for run < k && e.locations.at(i+run).segment == head.segment {
			e.bytes -= e.locations.at(i + run).size()
			run++
		}
		out = e.subtractUsage(head, run, out)
		i, k = i+run, k-run
	}
	return out
}
