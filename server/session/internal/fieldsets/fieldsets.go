// Package fieldsets holds the fieldsets of a connection. A fieldset is a named list of hash fields: HIMPORT PREPARE defines it, and
// HIMPORT SET supplies the values.
//
// Invariants:
//
//   - The fieldsets of a connection take at most maxBytes.
//   - The meter includes the memory of a Table until Clear, so its owner must call that at the end.
package fieldsets

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/server/resp"
)

const (
	maxBytes = 1 << 20
	// fieldOverhead is the memory of a field beyond its bytes.
	fieldOverhead = 24
	// entryBytes is the memory of a fieldset beyond its size.
	entryBytes = 56
)

// Table holds the fieldsets of a connection. The zero value is empty, and takes one word.
type Table struct {
	sets *sets // nil until the first Prepare
}

type sets struct {
	byName  map[string][][]byte
	peak    tables.Peak
	size    int // as counted for maxBytes
	meter   *tables.Meter
	metered int // the part of meter that belongs to these sets
}

func sizeOf(name []byte, fields [][]byte) int {
	size := len(name) + fieldOverhead
	for _, f := range fields {
		size += len(f) + fieldOverhead
	}
	return size
}

// Prepare defines or replaces a fieldset, and counts its memory in meter. It returns an error text, or "" on success.
func (t *Table) Prepare(name []byte, fields [][]byte, meter *tables.Meter) (errText string) {
	sorted := slices.SortedFunc(slices.Values(fields), bytes.Compare)
	if len(slices.CompactFunc(sorted, bytes.Equal)) < len(fields) {
		return "ERR a fieldset cannot contain duplicate fields"
	}
	if t.sets == nil {
		t.sets = &sets{byName: map[string][][]byte{}, meter: meter}
	}
	s := t.sets
	size := s.size + sizeOf(name, fields)
	if old, ok := s.byName[string(name)]; ok {
		size -= sizeOf(name, old)
	}
	if size > maxBytes {
		return "ERR the fieldsets of this connection would take more than 1 MB: see HIMPORT DISCARD"
	}
	s.byName[string(name)], s.size = resp.CloneArgs(fields), size
	s.measure()
	return ""
}

// Discard removes a fieldset and reports whether it existed.
func (t *Table) Discard(name []byte) bool {
	fields := t.find(name)
	if fields == nil {
		return false
	}
	s := t.sets
	s.size -= sizeOf(name, fields)
	tables.Delete(&s.byName, &s.peak, string(name))
	s.measure()
	return true
}

// Clear removes all fieldsets and returns their number.
func (t *Table) Clear() int {
	s := t.sets
	if s == nil {
		return 0
	}
	s.meter.Add(-s.metered)
	t.sets = nil
	return len(s.byName)
}

// Size returns the bytes of all fieldsets.
func (t *Table) Size() int {
	if t.sets == nil {
		return 0
	}
	return t.sets.size
}

func (t *Table) find(name []byte) [][]byte {
	if t.sets == nil {
		return nil
	}
	return t.sets.byName[string(name)]
}

func (s *sets) measure() {
	invariants.Check(s.size <= maxBytes && (s.size == 0) == (len(s.byName) == 0), "the size of the fieldsets is wrong")
	bytes := s.size + len(s.byName)*entryBytes
	s.meter.Add(bytes - s.metered)
	s.metered = bytes
}

// Expand returns the HIMPORT PAIRS that is equivalent to a HIMPORT SET, or an error text.
func (t *Table) Expand(args [][]byte) (pairs [][]byte, errText string) {
	fields, values := t.find(args[3]), args[4:]
	switch {
	case fields == nil:
		return nil, command.NoFieldset
	case len(fields) != len(values):
		return nil, "ERR the number of values does not match the fieldset's fields"
	}
	pairs = append(make([][]byte, 0, 3+2*len(fields)), args[0], []byte("PAIRS"), args[2])
	for i, f := range fields {
		pairs = append(pairs, f, values[i])
	}
	return pairs, ""
}
