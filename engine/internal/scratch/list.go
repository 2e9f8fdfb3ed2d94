package scratch

import (
	"bufio"
	"iter"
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
	lastKey   uint64 // of the last run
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
		if len(l.data)+len(p) > cap(l.data) {
			l.data = grow(l.space, l.data, len(p), 1)
		}
		l.data = append(l.data, p...)
	}
	if len(l.index) == cap(l.index) {
		l.index = grow(l.space, l.index, 1, recordOverhead)
	}
	l.index = append(l.index, record{key, start, len(l.data)})
	l.maxRecord = max(l.maxRecord, len(l.data)-start)
	l.count++
	if size := l.bufferedBytes(); l.space.exceeds(size) {
		l.space.unlatched(size, l.flush)
	}
}

func (l *List) bufferedBytes() int { return len(l.data) + recordOverhead*len(l.index) }

// grow returns a copy of a buffer with room for n more elements of the given size. It doubles the capacity, as far as a list can use
// it. append would copy a large buffer five times.
func grow[T any](s Space, buffer []T, n, size int) []T {
	capacity := 2 * cap(buffer)
	if s.exceeds(capacity * size) {
		capacity = s.MaxMemory / size
	}
	s.unlatched(len(buffer)*size, func() { buffer = append(make([]T, 0, max(capacity, len(buffer))+n), buffer...) })
	return buffer
}

// Len returns the number of records.
func (l *List) Len() int { return l.count }

// All yields the records in order. The bytes are valid until the next record is yielded. All may be called repeatedly.
func (l *List) All() iter.Seq2[uint64, []byte] {
	return func(consume func(uint64, []byte) bool) {
		passed := 0
		yield := func(key uint64, b []byte) bool {
			passed += len(b) + recordOverhead
			if o := l.space.Owner; passed >= bytesPerSafePoint && o != nil && o.Pauser != nil {
				o.Pauser.SafePoint()
				passed = 0
			}
			return consume(key, b)
		}
		if l.tape == nil {
			if !l.sorted {
				l.space.unlatched(l.bufferedBytes(), l.sort)
				l.sorted = true
			}
			l.yieldBuffered(yield)
			return
		}
		var err error
		l.space.unlatched(int(l.tape.size()), func() {
			l.flush()
			l.data, l.index = nil, nil
			err = l.reduceRuns()
		})
		if err != nil {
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
	if l.tape != nil {
		l.space.unlatched(int(l.tape.size()), l.tape.close)
	}
	*l = List{space: l.space, compare: l.compare}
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
	if len(l.runs) > 0 && (l.compare == nil || l.lastKey < l.index[0].key) {
		l.runs[len(l.runs)-1].end = l.tape.size()
	} else {
		l.runs = append(l.runs, run{start, l.tape.size()})
	}
	l.lastKey = l.index[len(l.index)-1].key
	l.data, l.index = l.data[:0], l.index[:0]
}
