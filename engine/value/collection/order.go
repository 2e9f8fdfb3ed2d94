package collection

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
)

// shape determines the layout and the order of a tree's elements.
type shape uint8

const (
	members shape = iota // the member; ordered by (hash, member)
	pairs                // key length (uvarint), key, optional deadline (deadlines.go), value or score; ordered by (hash of key, key)
	scored               // score (8 sortable bytes), member; ordered by (score, member)
	plain                // arbitrary bytes; ordered by index
	grouped              // records of a stream's consumer groups (stream_groups.go)
	entries              // stream entries, which have their own leaf format (stream_entries.go)
)

// keyOf returns the key of an element: its field or member.
func (s shape) keyOf(e []byte) []byte {
	switch s {
	case pairs:
		if len(e) > 0 && e[0] < 0x80 && int(e[0]) < len(e) { // fast path for a short key without a deadline
			n := 1 + int(e[0])
			return e[1:n:n]
		}
		n, k := binary.Uvarint(e)
		if k <= 0 || n > uint64(len(e)-k) {
			return nil // unreachable unless the element is damaged
		}
		return e[k : k+int(n) : k+int(n)]
	case scored:
		if len(e) < scoreSize {
			return nil
		}
		return e[scoreSize:]
	case grouped:
		_, key, _ := openGrouped(e)
		return key
	}
	return e
}

// valueOf returns the value or score of a pair.
func valueOf(e []byte) []byte {
	if len(e) > 0 && e[0] < 0x80 && int(e[0]) < len(e) { // fast path for a short key without a deadline
		return e[1+int(e[0]):]
	}
	_, val, _ := openPair(e)
	return val
}

// appendPair appends a pair without a deadline to b.
func appendPair(b, key, val []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(key)))
	return append(append(b, key...), val...)
}

const scoreSize = 8

// sortable maps a score to an integer with the same order. -0 sorts just before 0.
func sortable(score float64) uint64 {
	b := math.Float64bits(score)
	if b>>63 != 0 {
		return ^b
	}
	return b | 1<<63
}

// unsortable is the inverse of sortable.
func unsortable(u uint64) float64 {
	if u>>63 != 0 {
		return math.Float64frombits(u &^ (1 << 63))
	}
	return math.Float64frombits(^u)
}

// normalizeZero maps the sortable form of -0 to that of 0, because they are equal scores.
func normalizeZero(u uint64) uint64 {
	if u == 1<<63-1 {
		return 1 << 63
	}
	return u
}

// appendScored appends an element of shape scored to b.
func appendScored(b []byte, score float64, m []byte) []byte {
	return append(binary.BigEndian.AppendUint64(b, sortable(score)), m...)
}

// scoreOf returns the score of an element of shape scored, in sortable form.
func scoreOf(e []byte) uint64 {
	if len(e) < scoreSize {
		return 0
	}
	return binary.BigEndian.Uint64(e)
}

// searchKey is a point in a tree's order. Keys are compared by major first, and then by member.
type searchKey struct {
	major  uint64 // a hash, a normalized sortable score, a deadline, a stream ID's ms, or a section of a stream's groups
	member []byte
}

func (k searchKey) compare(other searchKey) int {
	return cmp.Or(cmp.Compare(k.major, other.major), bytes.Compare(k.member, other.member))
}

// hashKey returns the search key of a field or member in a tree that is ordered by hash.
func (c *core) hashKey(m []byte) searchKey { return searchKey{c.home.Hash(m), m} }

// majorOf returns the major of an element's search key.
func (c *core) majorOf(s shape, e []byte) uint64 {
	switch s {
	case scored:
		return normalizeZero(scoreOf(e))
	case grouped:
		major, _, _ := openGrouped(e)
		return major
	}
	return c.home.Hash(s.keyOf(e))
}

// compare returns -1, 0 or 1 if e is less than, equal to or greater than q.
func (c *core) compare(s shape, e []byte, q *searchKey) int {
	if o := cmp.Compare(c.majorOf(s, e), q.major); o != 0 {
		return o
	}
	return bytes.Compare(s.keyOf(e), q.member)
}

// boundBetween returns the shortest bound that is greater than left and not greater than right.
func (c *core) boundBetween(s shape, left, right []byte) bound {
	if s == plain {
		return bound{}
	}
	major := c.majorOf(s, right)
	if c.majorOf(s, left) < major {
		return bound{major: major}
	}
	l, r := s.keyOf(left), s.keyOf(right)
	n := 0
	for n < len(l) && n < len(r) && l[n] == r[n] {
		n++
	}
	return bound{major, bytes.Clone(r[:min(n+1, len(r))])}
}
