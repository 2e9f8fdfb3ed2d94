package rdb

import (
	"encoding/binary"
	"iter"
	"math"

	"github.com/larder-db/larder/engine/value"
)

// Stream holds the entries, metadata and consumer groups of a stream.
type Stream struct {
	Last    value.EntryID // the last ID that was assigned
	Deleted value.EntryID // the greatest ID that was deleted explicitly
	Added   uint64        // the number of entries ever added

	Entries iter.Seq2[value.EntryID, [][]byte] // alternating fields and values
	Groups  []StreamGroup
}

// StreamGroup is a consumer group.
type StreamGroup struct {
	Name []byte
	Last value.EntryID // the last delivered ID
	Read int64         // the number of entries read, or -1 if unknown

	Count     int // of pending entries
	Pending   iter.Seq[StreamPending]
	Consumers []StreamConsumer
}

// StreamPending is an entry that was delivered and not acknowledged.
type StreamPending struct {
	ID    value.EntryID
	Time  int64  // of the last delivery, Unix milliseconds
	Count uint64 // of deliveries
}

// StreamConsumer is a consumer in a group.
type StreamConsumer struct {
	Name         []byte
	Seen, Active int64 // Unix milliseconds; Active is -1 if it has never received an entry
	Count        int   // of its pending entries
	Pending      iter.Seq[value.EntryID]
}

// The layout of a stream. Numbers are encoded as lengths unless noted:
//
//	number of nodes; for each: its first ID (a string of 16 bytes, big-endian), and a listpack as a string
//	number of entries; last ID
//	first ID, greatest deleted ID, entries ever added  since Redis 7.0
//	number of groups; for each: name, last delivered ID
//	    entries read                                   since Redis 7.0
//	    number of pending entries; for each: ID (16 bytes), delivery time (8 bytes, little-endian), delivery count
//	    number of consumers; for each: name, time last seen (8 bytes)
//	        time last active (8 bytes)                 since Redis 7.2
//	        number of pending entries; for each: ID (16 bytes)
//
// A node's listpack begins with a master entry: the numbers of live and of deleted entries, the number of fields, the field names
// of the first entry, and 0. Each entry then has its flags, its ID as two differences from the node's first ID, the number of
// fields followed by their names and values (only the values with entrySameFields), and the number of listpack elements that all of
// this took.
const (
	entryDeleted    = 1
	entrySameFields = 2

	maxNodeEntries = 100
	maxNodeBytes   = 4096
)

// streamNodeBuilder accumulates the entries of one stream node.
type streamNodeBuilder struct {
	first    value.EntryID
	names    [][]byte // the master entry's field names, each encoded as a listpack element
	count    int
	bytes    int
	master   []byte // the encoded master entry, without its two leading counts
	body     []byte // the encoded entries
	elements int    // number of listpack elements in the node
}

// full reports whether the next entry must start a new node.
func (x *streamNodeBuilder) full() bool { return x.count >= maxNodeEntries || x.bytes >= maxNodeBytes }

func totalSize(fields [][]byte) (n int) {
	for _, text := range fields {
		n += len(text)
	}
	return n
}

// countNodes returns the number of nodes that appendStream writes for s.
func countNodes(s *Stream) (n uint64) {
	x := streamNodeBuilder{count: maxNodeEntries}
	for _, fields := range s.Entries {
		if x.full() {
			n++
			x.count, x.bytes = 0, 0
		}
		x.count++
		x.bytes += totalSize(fields)
	}
	return n
}

// begin resets the builder for a node whose first entry is given. The caller must still add that entry.
func (x *streamNodeBuilder) begin(id value.EntryID, fields [][]byte) {
	*x = streamNodeBuilder{first: id, master: x.master[:0], body: x.body[:0], names: x.names[:0]}
	x.master = appendListpackInt(x.master, int64(len(fields)/2))
	for i := 0; i < len(fields); i += 2 {
		at := len(x.master)
		x.master = appendListpackString(x.master, fields[i])
		x.names = append(x.names, x.master[at:])
	}
	x.master = appendListpackInt(x.master, 0)
	x.elements = 2 + 1 + len(fields)/2 + 1
}

// add appends an entry to the node. It omits the field names if they equal those of the master entry.
func (x *streamNodeBuilder) add(id value.EntryID, fields [][]byte) {
	x.count++
	x.bytes += totalSize(fields)
	same := len(fields)/2 == len(x.names)
	var element []byte
	for i := 0; same && i < len(fields); i += 2 {
		element = appendListpackString(element[:0], fields[i])
		same = string(element) == string(x.names[i/2])
	}
	n, flags := 3+len(fields)/2, int64(entrySameFields)
	if !same {
		n, flags = 4+len(fields), 0
	}
	b := appendListpackInt(x.body, flags)
	b = appendListpackInt(b, int64(id.Ms-x.first.Ms))
	b = appendListpackInt(b, int64(id.Seq-x.first.Seq))
	if !same {
		b = appendListpackInt(b, int64(len(fields)/2))
	}
	for i, text := range fields {
		if i%2 == 1 || !same {
			b = appendListpackString(b, text)
		}
	}
	x.body = appendListpackInt(b, int64(n))
	x.elements += n + 1
}

// appendTo appends the finished node to dst: its first ID and its listpack.
func (x *streamNodeBuilder) appendTo(dst []byte) []byte {
	dst = appendString(dst, appendRawID(nil, x.first))
	b := make([]byte, listpackHeader, listpackHeader+len(x.master)+len(x.body)+16)
	b = appendListpackInt(appendListpackInt(b, int64(x.count)), 0)
	b = append(append(append(b, x.master...), x.body...), packedEnd)
	binary.LittleEndian.PutUint32(b, uint32(len(b)))
	binary.LittleEndian.PutUint16(b[4:], uint16(min(x.elements, math.MaxUint16)))
	return appendString(dst, b)
}

// appendRawID appends id as 16 big-endian bytes.
func appendRawID(b []byte, id value.EntryID) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, id.Ms), id.Seq)
}

// appendID appends id as two lengths.
func appendID(b []byte, id value.EntryID) []byte { return appendLength(appendLength(b, id.Ms), id.Seq) }

// appendStream appends a stream of n entries in the format of Redis 7.0. flush is as for appendObject.
func appendStream(dst []byte, n int, s *Stream, flush func(dst []byte) ([]byte, error)) (_ []byte, err error) {
	dst = appendLength(dst, countNodes(s))
	var x streamNodeBuilder
	var first value.EntryID
	for id, fields := range s.Entries {
		if x.count == 0 || x.full() {
			if x.count == 0 {
				first = id
			} else if dst, err = flush(x.appendTo(dst)); err != nil {
				return dst, err
			}
			x.begin(id, fields)
		}
		x.add(id, fields)
	}
	if x.count > 0 {
		dst = x.appendTo(dst)
	}
	dst = appendID(appendLength(dst, uint64(n)), s.Last)
	dst = appendLength(appendID(appendID(dst, first), s.Deleted), s.Added)
	dst = appendLength(dst, uint64(len(s.Groups)))
	for i := range s.Groups {
		if dst, err = appendStreamGroup(dst, &s.Groups[i], flush); err != nil {
			return dst, err
		}
	}
	return flush(dst)
}

func appendStreamGroup(dst []byte, g *StreamGroup, flush func(dst []byte) ([]byte, error)) (_ []byte, err error) {
	dst = appendLength(appendID(appendString(dst, g.Name), g.Last), uint64(g.Read))
	dst = appendLength(dst, uint64(g.Count))
	for p := range g.Pending {
		dst = binary.LittleEndian.AppendUint64(appendRawID(dst, p.ID), uint64(p.Time))
		if dst, err = flush(appendLength(dst, p.Count)); err != nil {
			return dst, err
		}
	}
	dst = appendLength(dst, uint64(len(g.Consumers)))
	for i := range g.Consumers {
		c := &g.Consumers[i]
		dst = binary.LittleEndian.AppendUint64(appendString(dst, c.Name), uint64(c.Seen))
		dst = appendLength(dst, uint64(c.Count))
		for id := range c.Pending {
			if dst, err = flush(appendRawID(dst, id)); err != nil {
				return dst, err
			}
		}
	}
	return dst, nil
}

// appendListpackString appends text as a listpack element. Like Redis, it stores a canonical integer in an integer encoding.
func appendListpackString(b, text []byte) []byte {
	if n, ok := value.ParseInt(text); ok {
		return appendListpackInt(b, n)
	}
	at := len(b)
	switch n := len(text); {
	case n < 1<<6:
		b = append(b, 0x80|byte(n))
	case n < 1<<12:
		b = append(b, 0xe0|byte(n>>8), byte(n))
	default:
		b = binary.LittleEndian.AppendUint32(append(b, 0xf0), uint32(n))
	}
	b = append(b, text...)
	return appendBackLength(b, len(b)-at)
}

// appendListpackInt appends n as a listpack element, in its shortest encoding.
func appendListpackInt(b []byte, n int64) []byte {
	at := len(b)
	fits := func(bits int) bool { return n == n<<(64-bits)>>(64-bits) }
	var buf [8]byte
	binary.LittleEndian.PutUint64(buf[:], uint64(n))
	switch {
	case n >= 0 && n < 1<<7:
		b = append(b, byte(n))
	case fits(13):
		b = append(b, 0xc0|byte(n>>8)&0x1f, byte(n))
	case fits(16):
		b = append(append(b, 0xf1), buf[:2]...)
	case fits(24):
		b = append(append(b, 0xf2), buf[:3]...)
	case fits(32):
		b = append(append(b, 0xf3), buf[:4]...)
	default:
		b = append(append(b, 0xf4), buf[:]...)
	}
	return appendBackLength(b, len(b)-at)
}
