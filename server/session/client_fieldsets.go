package session

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/server/resp"
)

// A fieldset is a named list of hash fields, local to a connection. HIMPORT PREPARE defines it, and HIMPORT SET
// supplies the values.

// maxFieldsetBytes limits the total size of a connection's fieldsets.
const maxFieldsetBytes = 1 << 20

// fieldOverhead is the memory of a field beyond its bytes.
const fieldOverhead = 24

// fieldsetEntryBytes is the memory of a fieldset beyond its size.
const fieldsetEntryBytes = 56

type fieldsets struct {
	byName map[string][][]byte
	peak   tables.Peak
	size   int // as counted for maxFieldsetBytes
	bytes  int // in Host.fieldsetMemory
}

func sizeOfFieldset(name string, fields [][]byte) int {
	size := len(name) + fieldOverhead
	for _, f := range fields {
		size += len(f) + fieldOverhead
	}
	return size
}

// Prepare defines or replaces a fieldset. It returns an error text, or "" on success.
func (c Client) Prepare(name []byte, fields [][]byte) string {
	sorted := slices.SortedFunc(slices.Values(fields), bytes.Compare)
	if len(slices.CompactFunc(sorted, bytes.Equal)) < len(fields) {
		return "ERR a fieldset cannot contain duplicate fields"
	}
	s := c.s
	if s.fieldsets == nil {
		s.fieldsets = &fieldsets{byName: map[string][][]byte{}}
	}
	size := s.fieldsets.size + sizeOfFieldset(string(name), fields)
	if old, ok := s.fieldsets.byName[string(name)]; ok {
		size -= sizeOfFieldset(string(name), old)
	}
	if size > maxFieldsetBytes {
		return "ERR the fieldsets of this connection would take more than 1 MB: see HIMPORT DISCARD"
	}
	s.fieldsets.byName[string(name)], s.fieldsets.size = resp.CloneArgs(fields), size
	s.measureFieldsets()
	return ""
}

// DiscardFieldset removes a fieldset and reports whether it existed.
func (c Client) DiscardFieldset(name []byte) bool {
	f := c.s.fieldsets
	if f == nil || f.byName[string(name)] == nil {
		return false
	}
	f.size -= sizeOfFieldset(string(name), f.byName[string(name)])
	tables.Delete(&f.byName, &f.peak, string(name))
	c.s.measureFieldsets()
	return true
}

// DiscardFieldsets removes all fieldsets and returns their number.
func (c Client) DiscardFieldsets() int {
	if c.s.fieldsets == nil {
		return 0
	}
	n := len(c.s.fieldsets.byName)
	c.s.dropFieldsets()
	return n
}

// measureFieldsets updates the session's part of Host.fieldsetMemory.
func (s *session) measureFieldsets() {
	f := s.fieldsets
	bytes := f.size + len(f.byName)*fieldsetEntryBytes
	s.host.fieldsetMemory.Add(bytes - f.bytes)
	f.bytes = bytes
}

func (s *session) dropFieldsets() {
	if s.fieldsets != nil {
		s.host.fieldsetMemory.Add(-s.fieldsets.bytes)
		s.fieldsets = nil
	}
}

// expandFieldset returns the HIMPORT PAIRS that is equivalent to a HIMPORT SET, or an error text.
func (s *session) expandFieldset(args [][]byte) (pairs [][]byte, errText string) {
	var fields [][]byte
	if s.fieldsets != nil {
		fields = s.fieldsets.byName[string(args[3])]
	}
	switch values := args[4:]; {
	case fields == nil:
		return nil, command.NoFieldset
	case len(fields) != len(values):
		return nil, "ERR the number of values does not match the fieldset's fields"
	}
	pairs = append(make([][]byte, 0, 3+2*len(fields)), args[0], []byte("PAIRS"), args[2])
	for i, f := range fields {
		pairs = append(pairs, f, args[4+i])
	}
	return pairs, ""
}
