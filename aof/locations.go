package aof

// location is the position and size of a record, packed into 12 bytes.
type location struct {
	segment uint32
	start   uint32 // offset in the segment, in units of 8 bytes
	units   uint32 // size of the record, in units of 8 bytes
}

func newLocation(segment uint32, offset, size int64) location {
	return location{segment: segment, start: uint32(offset / alignment), units: uint32(size / alignment)}
}

func (p location) offset() int64 { return int64(p.start) * alignment }
func (p location) size() int64   { return int64(p.units) * alignment }

// isLost reports whether the location is that of a hole, in which the entry's record was lost.
func (p location) isLost() bool { return p.units == 0 }

const pageLength = 1024

// locations is a double-ended queue of record locations. It is stored in pages, so that no operation copies more than
// the page list.
type locations struct {
	pages []*[pageLength]location
	head  int // index of the first element in the first page
	n     int
}

func (q *locations) at(i int) *location {
	i += q.head
	return &q.pages[i/pageLength][i%pageLength]
}

func (q *locations) pushBack(p location) {
	if q.head+q.n == len(q.pages)*pageLength {
		q.pages = append(q.pages, new([pageLength]location))
	}
	q.n++
	*q.at(q.n - 1) = p
}

func (q *locations) pushFront(p location) {
	if q.head == 0 {
		q.pages = append(q.pages, nil)
		copy(q.pages[1:], q.pages)
		q.pages[0] = new([pageLength]location)
		q.head = pageLength
	}
	q.head--
	q.n++
	*q.at(0) = p
}

// dropFront drops the first k elements.
func (q *locations) dropFront(k int) {
	q.n -= k
	q.head += k
	if q.n == 0 {
		*q = locations{}
		return
	}
	whole := q.head / pageLength
	clear(q.pages[:whole])
	q.pages = q.pages[whole:]
	q.head -= whole * pageLength
}

// dropBack drops the last k elements.
func (q *locations) dropBack(k int) {
	q.n -= k
	if q.n == 0 {
		*q = locations{}
		return
	}
	used := (q.head + q.n + pageLength - 1) / pageLength
	clear(q.pages[used:])
	q.pages = q.pages[:used]
}
