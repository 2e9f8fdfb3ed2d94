package keyspace

import (
	"cmp"
	"encoding/binary"

	"github.com/larder-db/larder/engine/internal/scratch"
)

// ElementSorter puts the members of a set, or the fields of a hash, in the order in which a keyspace stores them. A client
// that adds them in that order changes each node once, instead of every node between any two checkpoints.
type ElementSorter struct {
	seed  uint64
	files scratch.Owner
	list  *scratch.List
	err   error
}

// NewElementSorter returns a sorter for a keyspace with the given Seed. Beyond maxMemory bytes, it uses unlinked files in dir.
func NewElementSorter(seed uint64, dir string, maxMemory int) *ElementSorter {
	s := &ElementSorter{seed: seed}
	s.files.Fail = func(err error) { s.err = cmp.Or(s.err, err) }
	s.list = scratch.Space{Dir: dir, MaxMemory: maxMemory, Owner: &s.files}.Sorted(scratch.Stable)
	return s
}

// Add adds a copy of an element. A member has no value.
func (s *ElementSorter) Add(name, val []byte) {
	var length [binary.MaxVarintLen64]byte
	s.list.Add(memberHashOf(name, s.seed), binary.AppendUvarint(length[:0], uint64(len(name))), name, val)
}

// Drain visits the elements in order until visit returns false, and then resets the sorter. Elements with the same name keep
// their order. The slices are valid only during the call.
func (s *ElementSorter) Drain(visit func(name, val []byte) bool) error {
	defer s.Reset()
	for record := range s.list.Values() {
		length, n := binary.Uvarint(record)
		if !visit(record[n:][:length], record[n:][length:]) {
			break
		}
	}
	return s.err
}

// Reset discards all elements, and releases their memory and files.
func (s *ElementSorter) Reset() {
	s.list.Close()
	s.files.Close()
	s.err = nil
}
