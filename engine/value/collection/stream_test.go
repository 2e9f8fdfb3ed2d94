package collection

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"sort"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

// modelEntry is an entry of a model of a stream.
type modelEntry struct {
	id     value.EntryID
	fields [][]byte
}

// modelStream is the model of a stream.
type modelStream struct {
	entries []modelEntry
	past    StreamPast
}

func (m *modelStream) at(id value.EntryID) (int, bool) {
	i := sort.Search(len(m.entries), func(i int) bool { return m.entries[i].id.Compare(id) >= 0 })
	return i, i < len(m.entries) && m.entries[i].id == id
}

// randomFields returns the fields of an entry. Most entries share a few field names; the values are numbers and strings of all sizes.
func randomFields(r *rand.Rand) (fields [][]byte) {
	text := func() []byte {
		switch r.IntN(12) {
		case 0:
			return nil
		case 1:
			return fmt.Append(nil, int64(r.Uint64()))
		case 2:
			return fmt.Append(nil, -r.IntN(300))
		case 3:
			return []byte("007")
		case 4:
			return bytes.Repeat([]byte("x"), 1<<r.IntN(13))
		}
		return fmt.Append(nil, r.IntN(100000))
	}
	switch r.IntN(10) {
	case 0:
		for range 1 + r.IntN(5) {
			fields = append(fields, text(), text())
		}
	case 1:
		return [][]byte{[]byte("other"), text()}
	default:
		return [][]byte{[]byte("sensor"), text(), []byte("42"), text()}
	}
	return fields
}

func TestStreamMatchesModel(t *testing.T) {
	for seed := range uint64(4) {
		r := rand.New(rand.NewPCG(seed, 11))
		m := newMemHome(t)
		var s Stream
		s.Open(m)
		model := modelStream{}
		for i := range rounds {
			n := len(model.entries)
			switch op := r.IntN(20); {
			case op < 2 && n > 0:
				k := r.IntN(min(n, 100)) + 1
				if got := s.Trim(k); got != k {
					t.Fatalf("Trim(%d) = %d, want %d", k, got, k)
				}
				model.entries = model.entries[k:]
			case op < 4 && n > 0 || op < 16 && !growing(i):
				id := value.EntryID{Ms: uint64(r.IntN(i + 1)), Seq: uint64(r.IntN(3))}
				if n > 0 && r.IntN(2) == 0 {
					id = model.entries[r.IntN(n)].id
				}
				at, ok := model.at(id)
				if got := s.Delete(id); got != ok {
					t.Fatalf("Delete(%v) = %v, want %v", id, got, ok)
				}
				if ok {
					model.entries = slices.Delete(model.entries, at, at+1)
					if id.Compare(model.past.Deleted) > 0 {
						model.past.Deleted = id
					}
				}
			default:
				id := value.EntryID{Ms: max(uint64(i/2), model.past.Last.Ms), Seq: 0}
				if id.Compare(model.past.Last) <= 0 {
					id.Seq = model.past.Last.Seq + 1 + uint64(r.IntN(2))
				}
				fields := randomFields(r)
				s.Append(id, fields)
				model.entries = append(model.entries, modelEntry{id, fields})
				model.past.Last = id
				model.past.Added++
			}
			if i%97 == 0 {
				m.checkStream()
				checkStreamMatches(t, &s, &model, r)
			}
		}
	}
}

func checkStreamMatches(t *testing.T, s *Stream, model *modelStream, r *rand.Rand) {
	t.Helper()
	if s.Len() != len(model.entries) || s.Past() != model.past {
		t.Fatalf("%d entries, %+v, want %d, %+v", s.Len(), s.Past(), len(model.entries), model.past)
	}
	at := value.EntryID{Ms: uint64(r.IntN(rounds / 2)), Seq: uint64(r.IntN(2))}
	from, found := model.at(at)
	if s.Before(at) != from || s.Has(at) != found {
		t.Fatalf("%d entries before %v, Has = %v, want %d, %v", s.Before(at), at, s.Has(at), from, found)
	}
	i := from
	for e := range s.From(at) {
		checkEntry(t, e, model.entries[i])
		i++
	}
	if i != len(model.entries) {
		t.Fatalf("From ended at %d of %d", i, len(model.entries))
	}
	if found {
		from++
	}
	for e := range s.Backward(at) {
		from--
		checkEntry(t, e, model.entries[from])
	}
	if from != 0 {
		t.Fatalf("Backward omitted %d entries", from)
	}
}

func checkEntry(t *testing.T, e *StreamEntry, want modelEntry) {
	t.Helper()
	if e.ID != want.id || 2*e.Len != len(want.fields) {
		t.Fatalf("entry %v with %d fields, want %v with %d", e.ID, e.Len, want.id, len(want.fields)/2)
	}
	for range 2 { // fields can be read again
		i := 0
		for name, val := range e.Fields {
			if !bytes.Equal(name, want.fields[i]) || !bytes.Equal(val, want.fields[i+1]) {
				t.Fatalf("%v: %.40q is %.40q, want %.40q is %.40q", e.ID, name, val, want.fields[i], want.fields[i+1])
			}
			i += 2
		}
		if i != len(want.fields) {
			t.Fatalf("%v has %d fields, want %d", e.ID, i/2, len(want.fields)/2)
		}
	}
}

// checkStream is like check, for a stream.
func (m *memHome) checkStream() {
	m.t.Helper()
	if m.root == nil {
		return
	}
	if err := CheckRoot(m.root, value.Stream, m.enc); err != nil {
		m.t.Fatal(err)
	}
	var s Stream
	s.Open(m)
	s.load()
	seen, size := 0, int64(0)
	if h := int(s.root.heights[entryTree]); h > 0 {
		if n := s.checkEntries(m, s.root.roots[entryTree], h-1, value.EntryID{}, value.LastEntryID, &seen, &size); n != s.root.count {
			m.t.Fatalf("%d entries, but the root records %d", n, s.root.count)
		}
	} else if s.root.count != 0 {
		m.t.Fatalf("the root records %d entries, but has no entry tree", s.root.count)
	}
	if h := int(s.root.heights[groupTree]); h > 0 {
		s.checkNode(m, grouped, s.root.roots[groupTree], h-1, nil, nil, &seen, &size)
	}
	if seen != len(m.nodes) || seen != int(s.root.nodes) || !s.root.fits(size) {
		m.t.Fatalf("%d nodes of %d bytes are reachable, and %d exist; the root records %d nodes of %d bytes", seen, size, len(m.nodes), s.root.nodes, s.root.size)
	}
}

// checkEntries checks a subtree whose IDs must be in [low, high], and returns its number of entries.
func (s *Stream) checkEntries(m *memHome, id uint32, level int, low, high value.EntryID, seen *int, size *int64) (n int) {
	m.t.Helper()
	b := m.Node(id)
	*seen++
	*size += int64(len(b))
	if err := CheckNode(b); err != nil {
		m.t.Fatal(err)
	}
	if level == 0 {
		leaf := openEntries(b)
		if leaf.chunk.count() == 0 || leaf.chunk.count() > 1 && len(b) > leafMax {
			m.t.Fatalf("a leaf of %d entries in %d bytes", leaf.chunk.count(), len(b))
		}
		for i := range leaf.chunk.count() {
			e, _ := leaf.idOf(leaf.chunk.elem(i))
			if e.Compare(low) < 0 || e.Compare(high) > 0 {
				m.t.Fatalf("ID %v is outside [%v, %v]", e, low, high)
			}
			low, _ = e.Next()
		}
		return leaf.chunk.count()
	}
	p := page(b)
	bound := func(i int) value.EntryID {
		id := value.EntryID{Ms: p.major(i)}
		for _, c := range append(bytes.Clone(p.prefix(i)), make([]byte, 8-len(p.prefix(i)))...) {
			id.Seq = id.Seq<<8 | uint64(c)
		}
		return id
	}
	for i := range p.children() {
		from, to := low, high
		if i > 0 {
			from = bound(i)
		}
		if i+1 < p.children() {
			to, _ = bound(i + 1).Previous()
		}
		k := s.checkEntries(m, p.id(i), level-1, from, to, seen, size)
		if k != p.count(i) {
			m.t.Fatalf("child %d has %d entries, but the page records %d", i, k, p.count(i))
		}
		n += k
	}
	return n
}
