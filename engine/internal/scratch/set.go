package scratch

import (
	"crypto/sha256"
	"encoding/binary"
	"io"
	"math/bits"
	"os"
)

// Set is a set of byte strings. It belongs to one goroutine.
//
// The first members are kept in a map. The others are kept as digests in a sparse file: a hash table with linear probing that is at most
// half full. The digests are cryptographic, so clients cannot make them collide.
type Set struct {
	space    Space
	capacity int

	members map[string]struct{}
	size    int // of members, in bytes

	file     *os.File
	readOnly bool // a write has failed: further members go to the map
	window   [probeWindow * digestSize]byte
}

type digest [digestSize]byte

const (
	digestSize     = 16
	probeWindow    = 16 // cells that are read at a time
	memberOverhead = 48
)

// Set returns an empty set for at most capacity members.
func (s Space) Set(capacity int) *Set {
	return &Set{space: s, capacity: capacity, members: map[string]struct{}{}}
}

// Has reports whether m is a member.
func (s *Set) Has(m []byte) bool {
	if _, ok := s.members[string(m)]; ok || s.file == nil {
		return ok
	}
	_, found := s.probe(digestOf(m))
	return found
}

// Add makes m a member and reports whether it is new.
func (s *Set) Add(m []byte) bool {
	if _, ok := s.members[string(m)]; ok {
		return false
	}
	if s.file == nil && !s.readOnly && s.space.exceeds(s.size+len(m)) {
		s.file = s.space.create()
		s.readOnly = s.file == nil
	}
	if s.file != nil {
		d := digestOf(m)
		offset, found := s.probe(d)
		if found {
			return false
		}
		if !s.readOnly {
			copy(s.window[:], d[:])
			if _, err := s.file.WriteAt(s.window[:digestSize], offset); err == nil {
				return true
			}
			s.readOnly = true
		}
	}
	s.members[string(m)] = struct{}{}
	s.size += len(m) + memberOverhead
	return true
}

func digestOf(m []byte) digest {
	sum := sha256.Sum256(m)
	sum[0] |= 1 // an empty cell is all zero
	return digest(sum[:digestSize])
}

// probe returns the offset of the cell that holds d, or else of the empty cell where d belongs. The table does not wrap around: the file
// reads as empty cells after its end.
func (s *Set) probe(d digest) (offset int64, found bool) {
	home, _ := bits.Mul64(binary.BigEndian.Uint64(d[8:]), 2*uint64(s.capacity))
	for offset = int64(home) * digestSize; ; {
		n, err := s.file.ReadAt(s.window[:], offset)
		if err != nil && err != io.EOF {
			s.space.fail(err)
			return offset, false
		}
		clear(s.window[n:])
		for cells := s.window[:]; len(cells) > 0; cells, offset = cells[digestSize:], offset+digestSize {
			if cell := digest(cells); cell == d || cell == (digest{}) {
				return offset, cell == d
			}
		}
	}
}
