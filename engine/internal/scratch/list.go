package scratch

import (
	"bufio"
	"cmp"
	"iter"
	"slices"
)

// List is a sequence of records, each a 64-bit key and some bytes. All records are added before the first is read. A List belongs to one
// goroutine.
//
// Records accumulate in memory. Whenever they exceed Space.MaxMemory, they are sorted and appended to a file as a run. Reading merges the
// runs (merge.go).
type List struct {
	space   Space
	compare func(a, b []byte) int // nil: the order of insertion
	count   int

	data   []byte
	index  []record
	sorted bool

	tape      *tape
	runs      []run
	maxRecord int
}

// record locates a record's bytes in List.data.
type record struct {
	key        uint64
	start, end int
}

const recordOverhead = 24

// The initial capacities of a list, which save a short one from growing several times.
const (
	initialRecords = 16
	initialBytes   = 256
)

// List returns an empty list whose records are read in the order of insertion.
func (s Space) List() *List { return &List{space: s} }

// Sorted returns an empty list whose records are read in the order of their keys, then of compare, then of insertion.
func (s Space) Sorted(compare func(a, b []byte) int) *List { return &List{space: s, compare: compare} }

// Stable is the comparison for records that are ordered by their keys alone.
func Stable(_, _ []byte) int { return 0 }

// Add appends a record whose bytes are a copy of the concatenated parts.
func (l *List) Add(key uint64, parts ...[]byte) {
	if l.index == nil {
		l.data, l.index = make([]byte, 0, initialBytes), make([]record, 0, initialRecords)
	}
	start := len(l.data)
	for _, p := range parts {
		l.data = append(l.data, p...)
	}
	l.index = append(l.index, record{key, start, len(l.data)})
	l.maxRecord = max(l.maxRecord, len(l.data)-start)
	l.count++
	if l.space.exceeds(len(l.data) + recordOverhead*len(l.index)) {
		l.flush()
	}
}

// Len returns the number of records.
func (l *List) Len() int { return l.count }

// All yields the records in order. The bytes are valid until the next record is yielded. All may be called repeatedly.
func (l *List) All() iter.Seq2[uint64, []byte] {
	return func(yield func(uint64, []byte) bool) {
		if l.tape == nil {
			if !l.sorted {
				l.sort()
				l.sorted = true
			}
			l.yieldBuffered(yield)
			return
		}
		l.flush()
		l.data, l.index = nil, nil
		if err := l.reduceRuns(); err != nil {
			l.space.fail(err)
		} else if err := l.merge(l.runs, yield); err != nil {
			l.space.fail(err)
		}
	}
}

// Values is All without the keys.
func (l *List) Values() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		l.All()(func(_ uint64, b []byte) bool { return yield(b) })
	}
}

// Close releases the list's memory and file before the end of the command. The list is empty afterwards.
func (l *List) Close() {
	l.tape.close()
	*l = List{space: l.space, compare: l.compare}
}

func (l *List) sort() {
	if l.compare == nil {
		return
	}
	slices.SortFunc(l.index, func(a, b record) int {
		if a.key != b.key {
			return cmp.Compare(a.key, b.key)
		}
		return cmp.Or(l.compare(l.data[a.start:a.end], l.data[b.start:b.end]), cmp.Compare(a.start, b.start), cmp.Compare(a.end, b.end))
	})
}

func (l *List) yieldBuffered(yield func(uint64, []byte) bool) {
	for _, r := range l.index {
		if !yield(r.key, l.data[r.start:r.end:r.end]) {
			return
		}
	}
}

// flush moves the records in memory to the file.
func (l *List) flush() {
	if len(l.index) == 0 {
		return
	}
	if l.tape == nil {
		l.tape = l.space.newTape()
	}
	l.sort()
	start := l.tape.size()
	w := bufio.NewWriterSize(l.tape, writeBuffer)
	l.yieldBuffered(recordWriter(w))
	_ = w.Flush() // a tape never fails
	if l.compare == nil {
		l.runs = append(l.runs[:0], run{0, l.tape.size()})
	} else {
		l.runs = append(l.runs, run{start, l.tape.size()})
	}
	l.data, l.index = l.data[:0], l.index[:0]
}
