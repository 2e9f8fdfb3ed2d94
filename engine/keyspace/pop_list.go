package keyspace

import (
	"iter"
	"math"
	"slices"
	"sync/atomic"
)

// maxPopChunkLen is the number of entries at which a chunk is split.
const maxPopChunkLen = 256

// popList is a sorted set of entries, in chunks. Pops nearly always arrive in order, which fills each chunk before the next one.
type popList struct {
	chunks []*popChunk   // none is empty
	bytes  *atomic.Int64 // counts the memory of the chunks
}

type popChunk struct {
	entries              []popEntry
	parked               int
	minNumber, maxNumber uint64 // bounds of the ticket numbers of all entries
	minParked, maxParked uint64 // bounds of the ticket numbers of the parked entries
}

func (c *popChunk) size() int64 { return popChunkBytes + int64(cap(c.entries))*popEntryBytes }

func (c *popChunk) includeNumber(number uint64) {
	c.minNumber, c.maxNumber = min(c.minNumber, number), max(c.maxNumber, number)
}

func (c *popChunk) countParked(e *popEntry) {
	if c.parked == 0 {
		c.minParked, c.maxParked = e.number, e.number
	}
	c.parked++
	c.minParked, c.maxParked = min(c.minParked, e.number), max(c.maxParked, e.number)
}

// newChunk returns a chunk with a copy of entries.
func (l *popList) newChunk(entries ...popEntry) *popChunk {
	c := &popChunk{entries: slices.Clone(entries), minNumber: math.MaxUint64}
	for i := range entries {
		c.includeNumber(entries[i].number)
		if entries[i].parked {
			c.countParked(&entries[i])
		}
	}
	l.bytes.Add(c.size())
	return c
}

// find returns the chunk and the index at which e is, or belongs. The list must not be empty.
func (l *popList) find(e popEntry) (at, i int, found bool) {
	at, _ = slices.BinarySearchFunc(l.chunks[:len(l.chunks)-1], e, func(c *popChunk, e popEntry) int {
		return comparePopEntries(c.entries[len(c.entries)-1], e)
	})
	i, found = slices.BinarySearchFunc(l.chunks[at].entries, e, comparePopEntries)
	return at, i, found
}

// insert adds an entry that is not parked, and reports whether it was new.
func (l *popList) insert(e popEntry) bool {
	if len(l.chunks) == 0 {
		l.chunks = append(l.chunks, l.newChunk(e))
		return true
	}
	at, i, found := l.find(e)
	c := l.chunks[at]
	switch {
	case found:
	case len(c.entries) < maxPopChunkLen:
		before := c.size()
		c.entries = slices.Insert(c.entries, i, e)
		c.includeNumber(e.number)
		l.bytes.Add(c.size() - before)
	case i == len(c.entries):
		l.chunks = append(l.chunks, l.newChunk(e))
	default:
		all := slices.Insert(c.entries, i, e)
		l.bytes.Add(-c.size())
		l.chunks = slices.Replace(l.chunks, at, at+1, l.newChunk(all[:len(all)/2]...), l.newChunk(all[len(all)/2:]...))
	}
	return !found
}

// remove removes an entry, and reports whether it existed.
func (l *popList) remove(e popEntry) bool {
	at, i, found := l.find(e)
	if !found {
		return false
	}
	c := l.chunks[at]
	if c.entries[i].parked {
		c.parked--
	}
	c.entries = slices.Delete(c.entries, i, i+1)
	switch {
	case len(c.entries) == 0:
		l.bytes.Add(-c.size())
		l.chunks = slices.Delete(l.chunks, at, at+1)
	case len(c.entries) < cap(c.entries)/4:
		l.bytes.Add(-c.size())
		l.chunks[at] = l.newChunk(c.entries...)
	}
	return true
}

// park parks an entry, if it exists.
func (l *popList) park(e popEntry) {
	at, i, found := l.find(e)
	if c := l.chunks[at]; found && !c.entries[i].parked {
		c.entries[i].parked = true
		c.countParked(&e)
	}
}

// unparkedBefore yields the entries before end that are not parked, in descending order. An end without a source follows all
// entries.
func (l *popList) unparkedBefore(end popEntry) iter.Seq[popEntry] {
	return func(yield func(popEntry) bool) {
		last := len(l.chunks) - 1
		lastLen := len(l.chunks[last].entries)
		if end.source != nil {
			last, lastLen, _ = l.find(end)
		}
		for at, c := range slices.Backward(l.chunks[:last+1]) {
			if c.parked == len(c.entries) {
				continue
			}
			entries := c.entries
			if at == last {
				entries = entries[:lastLen]
			}
			for _, e := range slices.Backward(entries) {
				if !e.parked && !yield(e) {
					return
				}
			}
		}
	}
}
