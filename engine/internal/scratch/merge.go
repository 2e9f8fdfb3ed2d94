package scratch

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"io"
	"slices"
)

// run is a range of a tape that holds records in order. A record is stored as its key (8 bytes), its length (4 bytes) and its bytes.
type run struct{ start, end int64 }

const (
	headerSize  = 8 + 4
	readBuffer  = 16 << 10
	writeBuffer = 64 << 10
)

// recordWriter returns a function that appends a record to w, which writes to a tape.
func recordWriter(w *bufio.Writer) func(uint64, []byte) bool {
	var header [headerSize]byte
	return func(key uint64, b []byte) bool {
		binary.LittleEndian.PutUint64(header[:], key)
		binary.LittleEndian.PutUint32(header[8:], uint32(len(b)))
		_, _ = w.Write(header[:]) // a tape never fails
		_, _ = w.Write(b)
		return true
	}
}

// cursor reads one run.
type cursor struct {
	reader *bufio.Reader
	order  int // of the run among the merged ones
	header [headerSize]byte
	key    uint64
	data   []byte // aliases the reader's buffer, or copied
	copied []byte
}

// next reads the next record and reports whether there is one.
func (c *cursor) next() (bool, error) {
	if b, _ := c.reader.Peek(c.reader.Buffered()); len(b) >= headerSize {
		if end := headerSize + int(binary.LittleEndian.Uint32(b[8:])); end <= len(b) {
			c.key, c.data = binary.LittleEndian.Uint64(b), b[headerSize:end:end]
			_, err := c.reader.Discard(end)
			return true, err
		}
	}
	if _, err := io.ReadFull(c.reader, c.header[:]); err == io.EOF {
		return false, nil
	} else if err != nil {
		return false, err
	}
	size := int(binary.LittleEndian.Uint32(c.header[8:]))
	c.copied = slices.Grow(c.copied[:0], size)[:size]
	c.key, c.data = binary.LittleEndian.Uint64(c.header[:]), c.copied
	_, err := io.ReadFull(c.reader, c.data)
	return err == nil, err
}

// reduceRuns merges adjacent runs until a buffer and a record of each remaining run fit into memory together.
func (l *List) reduceRuns() error {
	fanIn := max(2, 2*l.space.MaxMemory/(readBuffer+l.maxRecord))
	for len(l.runs) > fanIn {
		out := l.space.newTape()
		w := bufio.NewWriterSize(out, writeBuffer)
		var merged []run
		for group := range slices.Chunk(l.runs, fanIn) {
			start := out.size()
			if err := l.merge(group, recordWriter(w)); err != nil {
				out.close()
				return err
			}
			_ = w.Flush() // a tape never fails
			merged = append(merged, run{start, out.size()})
		}
		l.tape.close()
		l.tape, l.runs = out, merged
	}
	return nil
}

// merge yields the records of runs in order. Equal records come in the order of their runs.
func (l *List) merge(runs []run, yield func(uint64, []byte) bool) error {
	heap := make([]*cursor, 0, len(runs))
	for i, r := range runs {
		c := &cursor{reader: bufio.NewReaderSize(io.NewSectionReader(l.tape, r.start, r.end-r.start), readBuffer), order: i}
		if ok, err := c.next(); err != nil {
			return err
		} else if ok {
			heap = append(heap, c)
		}
	}
	for i := len(heap)/2 - 1; i >= 0; i-- {
		l.siftDown(heap, i)
	}
	for len(heap) > 0 {
		c := heap[0]
		if !yield(c.key, c.data) {
			return nil
		}
		if ok, err := c.next(); err != nil {
			return err
		} else if !ok {
			heap[0] = heap[len(heap)-1]
			heap = heap[:len(heap)-1]
		}
		l.siftDown(heap, 0)
	}
	return nil
}

func (l *List) siftDown(heap []*cursor, i int) {
	for {
		child := 2*i + 1
		if child+1 < len(heap) && l.before(heap[child+1], heap[child]) {
			child++
		}
		if child >= len(heap) || !l.before(heap[child], heap[i]) {
			return
		}
		heap[i], heap[child] = heap[child], heap[i]
		i = child
	}
}

func (l *List) before(a, b *cursor) bool {
	if a.key != b.key {
		return a.key < b.key
	}
	return l.breakTie(a, b)
}

func (l *List) breakTie(a, b *cursor) bool {
	return cmp.Or(l.compare(a.data, b.data), a.order-b.order) < 0
}
