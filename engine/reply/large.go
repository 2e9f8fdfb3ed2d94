package reply

import "iter"

// Spooler is a Writer that keeps large replies outside the Go heap. Handlers whose replies grow with the data use it through BulkParts
// and List, which also work with other writers.
type Spooler interface {
	// BeginBulk announces a string of n bytes. Calls of Raw or Section.Flush supply the bytes, and EndBulk follows them.
	BeginBulk(n int)
	// Raw writes bytes as they are.
	Raw(data []byte)
	// EndBulk completes the string.
	EndBulk()
	// NewSection returns an empty section.
	NewSection() Section
}

// Section collects a part of a reply whose header depends on its contents. It ends with Flush or Reset.
type Section interface {
	// Bulk adds a string.
	Bulk(b []byte)
	// Raw adds bytes as they are.
	Raw(data []byte)
	// Flush moves the contents to the end of the reply.
	Flush()
	// Reset drops the contents.
	Reset()
}

// BulkParts writes a string of n bytes that consists of parts. If parts ends early, the reply is not to be used.
func BulkParts(w Writer, n int, parts iter.Seq[[]byte]) {
	if w == Discard {
		return
	}
	if s, ok := w.(Spooler); ok {
		s.BeginBulk(n)
		for part := range parts {
			s.Raw(part)
		}
		s.EndBulk()
		return
	}
	joined := make([]byte, 0, n)
	for part := range parts {
		joined = append(joined, part...)
	}
	w.Bulk(joined)
}

// maxListBytes is the size from which a List moves its elements to a Section.
const maxListBytes = 64 << 10

// List collects the strings of an array whose length is not known in advance. The owner calls Close.
type List struct {
	w       Writer
	count   int
	section Section // the elements before bytes; nil: none
	bytes   []byte
	ends    []int
}

// NewList returns an empty list for a reply to w.
func NewList(w Writer) List { return List{w: w} }

// Add appends a copy of an element.
func (l *List) Add(element []byte) {
	l.count++
	if l.section == nil && len(l.bytes)+len(l.ends)+len(element) > maxListBytes {
		if s, ok := l.w.(Spooler); ok {
			l.section = s.NewSection()
			l.drain(l.section.Bulk)
		}
	}
	if l.section != nil {
		l.section.Bulk(element)
		return
	}
	l.bytes = append(l.bytes, element...)
	l.ends = append(l.ends, len(l.bytes))
}

// Len returns the number of elements.
func (l *List) Len() int { return l.count }

// Flush writes the elements. The caller has announced them.
func (l *List) Flush() {
	if l.section != nil {
		l.section.Flush()
	}
	l.drain(l.w.Bulk)
}

// Close drops the elements that have not been written.
func (l *List) Close() {
	if l.section != nil {
		l.section.Reset()
	}
}

func (l *List) drain(write func(element []byte)) {
	from := 0
	for _, end := range l.ends {
		write(l.bytes[from:end:end])
		from = end
	}
	l.bytes, l.ends = nil, nil
}
