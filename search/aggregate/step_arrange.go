package aggregate

import (
	"container/heap"
	"slices"
)

const (
	// defaultSortCount is the number of rows that a SORTBY returns without MAX or LIMIT.
	defaultSortCount = 10

	sortEntryBytes = 160 // a sortEntry, its keys and its slot in the heap
)

type sortKey struct {
	property   string
	descending bool
}

// arrangeStep is a SORTBY, a LIMIT, or both.
type arrangeStep struct {
	keys          []sortKey
	offset, count int
	countOnly     bool // LIMIT 0 0: no rows, but an exact total
}

// end returns the number of rows up to the last one that the step returns.
func (s *arrangeStep) end() int { return s.offset + s.count }

func (s *arrangeStep) start(input Source, r *run) Source {
	mustReadAll := r.totalDependsOnRows && (s.countOnly || r.withCount)
	if len(s.keys) > 0 && !s.countOnly {
		input = (&sorter{input: input, run: r, limit: s.end(), rows: rowHeap{keys: s.keys}}).next
	}
	position := 0
	return func() (Row, bool, error) {
		for position < s.end() && !s.countOnly {
			row, ok, err := input()
			if err != nil || !ok {
				return nil, false, err
			}
			position++
			if position > s.offset {
				return row, true, nil
			}
		}
		if mustReadAll {
			return nil, false, forEach(input, func(Row) error { return nil })
		}
		return nil, false, nil
	}
}

// sorter returns the first limit rows of its input in sort order. Equal rows keep their order. It is a heap sort, which
// can stop at a deadline between any two rows.
type sorter struct {
	input Source
	run   *run
	limit int

	// While the input is read, rows holds the best rows so far with the worst on top. Afterwards the best is on top.
	rows     rowHeap
	rowsRead int
	values   []*Value // scratch space for the keys of an input row
}

func (s *sorter) next() (Row, bool, error) {
	if !s.rows.bestFirst {
		if err := s.readInput(); err != nil {
			return nil, false, err
		}
	}
	if s.rows.Len() == 0 {
		return nil, false, nil
	}
	entry := heap.Pop(&s.rows).(*sortEntry)
	s.run.shrink(entry.bytes)
	return entry.row, true, s.run.tick(entry.bytes)
}

func (s *sorter) readInput() error {
	if err := forEach(s.input, s.add); err != nil {
		return err
	}
	// Rebuild the heap in place, in the opposite order. Reversed, the entries are nearly in that order already.
	entries := s.rows.entries
	slices.Reverse(entries)
	s.rows.entries, s.rows.bestFirst = entries[:0], true
	for _, entry := range entries {
		if err := s.run.tick(entry.bytes); err != nil {
			return err
		}
		heap.Push(&s.rows, entry)
	}
	return nil
}

func (s *sorter) add(row Row) error {
	s.values = s.values[:0]
	for _, key := range s.rows.keys {
		var value *Value
		if i := slices.IndexFunc(row, func(c Cell) bool { return c.Name == key.property }); i >= 0 {
			value = &row[i].Value
		}
		s.values = append(s.values, value)
	}
	s.rowsRead++
	candidate := sortEntry{row: row, values: s.values, sequence: s.rowsRead, bytes: row.Bytes() + sortEntryBytes}
	if err := s.run.tick(candidate.bytes); err != nil {
		return err
	}
	if s.rows.Len() == s.limit {
		if !s.rows.before(&candidate, s.rows.entries[0]) {
			return nil
		}
		s.run.shrink(heap.Pop(&s.rows).(*sortEntry).bytes)
	}
	if err := s.run.grow(candidate.bytes); err != nil {
		return err
	}
	entry := candidate
	entry.values = slices.Clone(s.values)
	heap.Push(&s.rows, &entry)
	return nil
}

type sortEntry struct {
	row      Row
	values   []*Value // for each sort key, its value in row, or nil if it is missing
	sequence int      // position in the input
	bytes    int      // charged to the budget
}

// rowHeap implements heap.Interface.
type rowHeap struct {
	keys      []sortKey
	entries   []*sortEntry
	bestFirst bool
}

// before reports whether a comes before b in the result.
func (h *rowHeap) before(a, b *sortEntry) bool {
	for i, key := range h.keys {
		x, y := a.values[i], b.values[i]
		if x == nil && y == nil {
			continue
		}
		if x == nil || y == nil {
			return y == nil
		}
		if c := Compare(*x, *y); c != 0 {
			return (c < 0) != key.descending
		}
	}
	return a.sequence < b.sequence
}

func (h *rowHeap) Len() int           { return len(h.entries) }
func (h *rowHeap) Less(i, j int) bool { return h.before(h.entries[i], h.entries[j]) == h.bestFirst }
func (h *rowHeap) Swap(i, j int)      { h.entries[i], h.entries[j] = h.entries[j], h.entries[i] }
func (h *rowHeap) Push(entry any)     { h.entries = append(h.entries, entry.(*sortEntry)) }

func (h *rowHeap) Pop() any {
	last := len(h.entries) - 1
	entry := h.entries[last]
	h.entries[last] = nil
	h.entries = h.entries[:last]
	return entry
}
