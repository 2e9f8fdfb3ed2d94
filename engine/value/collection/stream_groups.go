package collection

import (
	"encoding/binary"
	"iter"
	"math"

	"github.com/larder-db/larder/engine/value"
)

// The state of a stream's consumer groups is one tree of records, ordered by owner, section and key. Owner 0 is the
// stream itself. Any other owner is the group with that number. Layout of a record:
//
//	owner    uvarint
//	section  uvarint
//	length   uvarint  length of the key
//	key, value
//
//	section  key              value
//	0        name             a member of the owner: a group of the stream, or a consumer of a group
//	1        number, 4 bytes  the name of that member
//	2        ID               a pending entry of the group: consumer, delivery time, delivery count (uvarints)
//	3, 4                      the time index of pending entries (stream_pending_times.go)
//	5 … 7                     messages of idempotent producers (stream_messages.go)
//	8 … 14                    reserved, for example for references from entries
//	15+n     ID               empty: the entry is pending for consumer n, or for no consumer if n is 0
//
// A group's value is its last delivered ID (16 bytes), its number of entries read (8) and its number (4). A consumer's
// value is its seen time (8), its active time (8) and its number (4). All are little-endian. Numbers start at 1, and
// may be reused after their member is removed.
//
// In a key, an ID is its ms followed by its seq. Each is a length byte and the shortest big-endian form of the number.
//
// The tree counts its elements, so counting groups, consumers, or the pending entries of either takes two searches.
const (
	sectionNames   = 0
	sectionNumbers = 1
	sectionPending = 2
	sectionHeld    = 15

	maxMemberNumber = math.MaxUint32 - sectionHeld - 1
)

// openGrouped decodes a record. major combines its owner and section.
func openGrouped(e []byte) (major uint64, key, val []byte) {
	if len(e) > 2 && e[0]|e[1]|e[2] < 0x80 && int(e[2]) <= len(e)-3 { // fast path for three uvarints of one byte each
		n := 3 + int(e[2])
		return uint64(e[0])<<32 | uint64(e[1]), e[3:n:n], e[n:]
	}
	owner, n := binary.Uvarint(e)
	e = e[max(n, 0):]
	section, n := binary.Uvarint(e)
	e = e[max(n, 0):]
	length, n := binary.Uvarint(e)
	if n <= 0 || length > uint64(len(e)-n) {
		return 0, nil, nil // unreachable unless the record is damaged
	}
	return owner<<32 | section, e[n : n+int(length) : n+int(length)], e[n+int(length):]
}

// appendGrouped appends a record without its value to b.
func appendGrouped(b []byte, major uint64, key []byte) []byte {
	b = binary.AppendUvarint(b, major>>32)
	b = binary.AppendUvarint(b, major&math.MaxUint32)
	return append(binary.AppendUvarint(b, uint64(len(key))), key...)
}

// majorIn returns the major that identifies a section of an owner.
func majorIn(owner uint32, section uint64) uint64 { return uint64(owner)<<32 | section }

// appendIDKey appends an ID to b, in an encoding whose byte order is the order of IDs.
func appendIDKey(b []byte, id value.EntryID) []byte {
	for _, n := range [...]uint64{id.Ms, id.Seq} {
		var all [8]byte
		binary.BigEndian.PutUint64(all[:], n)
		skip := 0
		for skip < len(all) && all[skip] == 0 {
			skip++
		}
		b = append(append(b, byte(len(all)-skip)), all[skip:]...)
	}
	return b
}

// idOfKey is the inverse of appendIDKey.
func idOfKey(key []byte) (id value.EntryID) {
	for _, n := range [...]*uint64{&id.Ms, &id.Seq} {
		if len(key) == 0 || int(key[0]) > len(key)-1 {
			return id
		}
		for _, c := range key[1 : 1+key[0]] {
			*n = *n<<8 | uint64(c)
		}
		key = key[1+key[0]:]
	}
	return id
}

// groups returns the group tree.
func (s *Stream) groups() tree { return tree{core: &s.core, treeID: groupTree, shape: grouped} }

// seekGrouped is like tree.seek for the group tree, which need not exist.
func (s *Stream) seekGrouped(t *tree, major uint64, key []byte) (pos position, found bool) {
	if s.root.heights[groupTree] == 0 {
		return pos, false
	}
	return t.seek(&searchKey{major, key})
}

// getGrouped returns the value of a record, and whether the record exists.
func (s *Stream) getGrouped(major uint64, key []byte) (val []byte, ok bool) {
	t := s.groups()
	pos, found := s.seekGrouped(&t, major, key)
	if !found {
		return nil, false
	}
	_, _, val = openGrouped(pos.elem())
	return val, true
}

// putGrouped stores a record. If it replaces one, it returns a copy of the old value, which is valid until the next
// call.
func (s *Stream) putGrouped(major uint64, key []byte, val ...byte) (old []byte, replaced bool) {
	s.elem = append(appendGrouped(s.elem[:0], major, key), val...)
	t := s.groups()
	if s.root.heights[groupTree] == 0 {
		b := builder{t: t}
		b.add(s.elem)
		b.finish()
		return nil, false
	}
	pos, found := s.seekGrouped(&t, major, key)
	switch {
	case !pos.ok:
	case found:
		_, _, val = openGrouped(pos.elem())
		s.old = append(s.old[:0], val...)
		t.replace(&pos, s.elem)
		return s.old, true
	default:
		t.insert(&pos, s.elem)
	}
	return nil, false
}

// removeGrouped removes up to n records of one leaf, starting at pos, and returns the number removed.
func (s *Stream) removeGrouped(t *tree, pos *position, n int) int {
	all := pos.depth == 0 && pos.at == 0 && n >= pos.chunk.count()
	if n = t.remove(pos, n); all {
		s.root.heights[groupTree], s.root.roots[groupTree] = 0, 0
	}
	return n
}

// deleteGrouped removes a record and reports whether it existed.
func (s *Stream) deleteGrouped(major uint64, key []byte) bool {
	t := s.groups()
	pos, found := s.seekGrouped(&t, major, key)
	return found && s.removeGrouped(&t, &pos, 1) > 0
}

// rankGrouped returns the number of records before a section.
func (s *Stream) rankGrouped(major uint64) int {
	t := s.groups()
	pos, _ := s.seekGrouped(&t, major, nil)
	if !pos.ok {
		return 0
	}
	return t.rank(&pos)
}

// countGrouped returns the number of records in a section.
func (s *Stream) countGrouped(major uint64) int {
	return max(s.rankGrouped(major+1)-s.rankGrouped(major), 0)
}

// clearGrouped removes all records of the sections whose majors are in [from, to).
func (s *Stream) clearGrouped(from, to uint64) {
	t := s.groups()
	first := s.rankGrouped(from)
	left := s.rankGrouped(to) - first
	if t.mayRemoveMany(left) && t.removeMany(span{first, first + left}) {
		return
	}
	for left > 0 {
		pos := t.seekRange(first, 1, left)
		if !pos.ok {
			return
		}
		n := s.removeGrouped(&t, &pos, left)
		if n == 0 {
			return
		}
		left -= n
	}
}

// section iterates over the keys and values of a section, starting at the key from.
func (s *Stream) section(major uint64, from []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, val []byte) bool) {
		t := s.groups()
		pos, _ := s.seekGrouped(&t, major, from)
		t.walk(pos, 1, func(e []byte) bool {
			m, key, val := openGrouped(e)
			return m == major && yield(key, val)
		})
	}
}

// lastOf returns the last key of a section, or nil if the section is empty.
func (s *Stream) lastOf(major uint64) []byte {
	if i := s.rankGrouped(major + 1); i > 0 {
		t := s.groups()
		pos := t.seekIndex(i - 1)
		if m, key, _ := openGrouped(pos.elem()); m == major {
			return key
		}
	}
	return nil
}
