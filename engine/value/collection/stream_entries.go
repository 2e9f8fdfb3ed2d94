package collection

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"strconv"

	"github.com/larder-db/larder/engine/value"
)

// Layout of a leaf of stream entries (little-endian):
//
//	level   1 byte   0xfe
//	ms, seq 8 bytes each: the base ID, which is not greater than any ID in the leaf
//	length  2 bytes  length of the names
//	names            number of fields (a uvarint), and the field names of the first entry
//	chunk            the entries, ordered by ID
//
// Layout of an entry:
//
//	ms      uvarint  difference from the base's ms
//	seq     uvarint  difference from the base's seq if ms equals the base's, otherwise the full value
//	fields  uvarint  0: the entry has the leaf's field names, and only values follow; n: n names follow, each with its value
//
// Names and values are texts. A text is a uvarint n followed by n/2 bytes. If n is even, they are the text itself. If n
// is odd, they are a little-endian integer with the sign in its lowest bit, and the text is its decimal form. That
// encoding is used whenever it is shorter.
const (
	entryLevel  = 0xfe
	entryHeader = 1 + 8 + 8 + 2
)

// entryLeaf is a decoded leaf of stream entries.
type entryLeaf struct {
	base  value.EntryID
	names []byte
	chunk chunk
}

// chunkStart returns the offset of a leaf's chunk, or 0 if the node is not a leaf.
func chunkStart(node []byte) int {
	switch {
	case len(node) == 0:
	case node[0] == leafLevel:
		return 1
	case node[0] == entryLevel:
		return entryHeader + int(binary.LittleEndian.Uint16(node[entryHeader-2:]))
	}
	return 0
}

// openEntries decodes a leaf of stream entries. It returns the zero value for any other node.
func openEntries(node []byte) (l entryLeaf) {
	if len(node) < entryHeader || node[0] != entryLevel {
		return l
	}
	at := chunkStart(node)
	l.base = value.EntryID{Ms: binary.LittleEndian.Uint64(node[1:]), Seq: binary.LittleEndian.Uint64(node[9:])}
	l.names, l.chunk = node[entryHeader:at:at], chunk(node[at:])
	return l
}

// checkEntries is CheckNode for a leaf of stream entries.
func checkEntries(node []byte) error {
	if len(node) < entryHeader || chunkStart(node) > len(node) {
		return fmt.Errorf("%w: truncated leaf of stream entries (%d bytes)", errChunk, len(node))
	}
	return chunk(node[chunkStart(node):]).check()
}

// idOf returns the ID of an element, and its encoded fields.
func (l *entryLeaf) idOf(e []byte) (id value.EntryID, fields []byte) {
	ms, n := binary.Uvarint(e)
	e = e[max(n, 0):]
	seq, n := binary.Uvarint(e)
	id = value.EntryID{Ms: l.base.Ms + ms, Seq: seq}
	if ms == 0 {
		id.Seq += l.base.Seq
	}
	return id, e[max(n, 0):]
}

// search returns the index of the first entry whose ID is not less than id, and whether the IDs are equal.
func (l *entryLeaf) search(id value.EntryID) (at int, found bool) {
	low, high := 0, l.chunk.count()
	for low < high {
		mid := int(uint(low+high) / 2)
		have, _ := l.idOf(l.chunk.elem(mid))
		switch c := have.Compare(id); {
		case c < 0:
			low = mid + 1
		case c > 0:
			high = mid
		default:
			return mid, true
		}
	}
	return low, false
}

// appendEntry appends an encoded entry to b. fields alternates names and values. If sameNames is set, the entry has the
// leaf's field names, and they are omitted.
func appendEntry(b []byte, base, id value.EntryID, fields [][]byte, sameNames bool) []byte {
	b = binary.AppendUvarint(b, id.Ms-base.Ms)
	if id.Ms == base.Ms {
		id.Seq -= base.Seq
	}
	b = binary.AppendUvarint(b, id.Seq)
	if sameNames {
		b = append(b, 0)
	} else {
		b = binary.AppendUvarint(b, uint64(len(fields)/2))
	}
	for i, text := range fields {
		if i%2 == 1 || !sameNames {
			b = appendText(b, text)
		}
	}
	return b
}

// appendNames appends an entry's field names to b, in the encoding of a leaf's header.
func appendNames(b []byte, fields [][]byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(fields)/2))
	for i := 0; i < len(fields); i += 2 {
		b = appendText(b, fields[i])
	}
	return b
}

// appendText appends an encoded name or value to b.
func appendText(b, text []byte) []byte {
	if n, ok := value.ParseInt(text); ok {
		u := uint64(n)<<1 ^ uint64(n>>63)
		if size := (bits.Len64(u) + 7) / 8; size < len(text) {
			b = append(b, byte(2*size+1))
			for range size {
				b = append(b, byte(u))
				u >>= 8
			}
			return b
		}
	}
	return append(binary.AppendUvarint(b, 2*uint64(len(text))), text...)
}

// textReader decodes consecutive names and values.
type textReader struct {
	b      []byte
	digits [value.MaxIntDigits]byte
}

// next returns the next text, which is valid until the following call. It returns nil at the end of the input.
func (t *textReader) next() []byte {
	n, k := binary.Uvarint(t.b)
	if k <= 0 || n/2 > uint64(len(t.b)-k) {
		t.b = nil
		return nil
	}
	text := t.b[k : k+int(n/2) : k+int(n/2)]
	t.b = t.b[k+int(n/2):]
	if n%2 == 0 {
		return text
	}
	u := uint64(0)
	for i, c := range text {
		u |= uint64(c) << (8 * i)
	}
	return strconv.AppendInt(t.digits[:0], int64(u>>1)^-int64(u&1), 10)
}

// StreamEntry is an entry of a stream. The entry, its names and its values are valid until the next entry is visited.
type StreamEntry struct {
	ID        value.EntryID
	Len       int // number of fields
	names     textReader
	values    textReader
	sameNames bool // the entry has the leaf's field names
}

// open decodes an element of a leaf into e.
func (e *StreamEntry) open(l *entryLeaf, element []byte) {
	id, fields := l.idOf(element)
	n, k := binary.Uvarint(fields)
	e.ID, e.values.b, e.sameNames = id, fields[max(k, 0):], n == 0
	if e.sameNames {
		n, k = binary.Uvarint(l.names)
		e.names.b = l.names[max(k, 0):]
	}
	e.Len = 0
	if n <= uint64(len(e.values.b)) { // each field takes at least one byte
		e.Len = int(n)
	}
}

// Fields iterates over the entry's field names and values, in order.
func (e *StreamEntry) Fields(yield func(name, value []byte) bool) {
	names, values := e.names.b, e.values.b
	for range e.Len {
		var name []byte
		if e.sameNames {
			name = e.names.next()
		} else {
			e.names.b = e.values.b
			name = e.names.next()
			e.values.b = e.names.b
		}
		if !yield(name, e.values.next()) {
			break
		}
	}
	e.names.b, e.values.b = names, values
}
