package collection

import (
	"iter"
	"sort"

	"github.com/larder-db/larder/engine/value"
)

// Hash is a map from fields to values. A small one (see SmallFields) keeps the order of insertion, as Redis's does; a large
// one has the order of (hash of field, field).
type Hash struct{ hashed }

// Open makes it the hash that lives in home.
func (h *Hash) Open(home Home) {
	h.home = home
	h.shape, h.most = pairs, SmallFields
}

// Get returns a field's value.
func (h *Hash) Get(field []byte) (val []byte, ok bool) {
	e, ok := h.get(field)
	if !ok || h.ended(e) {
		return nil, false
	}
	return valueOf(e), true
}

// Set stores a field's value and says whether the field is new. It ends no more, if it was to. Neither argument may alias the collection.
func (h *Hash) Set(field, val []byte) (added bool) {
	h.elem = appendPair(h.elem[:0], field, val)
	small, large := h.look()
	if h.timed(large) {
		e, _ := h.getLooked(small, large, field)
		old, ended := deadlineOf(e), h.ended(e)
		return h.putTimed(field, old, 0, max(len(field), len(val))) || ended
	}
	return h.putLooked(small, large, field, h.elem, max(len(field), len(val)))
}

// Fill stores n fields with their values and deadlines, none twice, in a hash that does not exist. Those that have ended are left out.
func (h *Hash) Fill(n int, all iter.Seq[value.Field]) {
	g := h.gather()
	for f := range all {
		switch {
		case h.home.Over(f.Deadline):
		case n > SmallFields:
			h.elem = appendTimedPair(h.elem[:0], f.Name, f.Value, f.Deadline)
			g.add(h.elem)
		case f.Deadline == 0:
			h.Set(f.Name, f.Value)
		default:
			h.SetUntil(f.Name, f.Value, f.Deadline)
		}
	}
	if g.list.Len() > 0 {
		h.buildAll(&g)
	}
}

// Delete removes a field and says whether it was there. With the last field the key goes.
func (h *Hash) Delete(field []byte) bool {
	small, large := h.look()
	if !h.timed(large) {
		return h.deleteLooked(small, large, field)
	}
	e, found := h.getLooked(small, large, field)
	if !found || h.ended(e) {
		return false
	}
	at := deadlineOf(e)
	if h.Len() == 1 { // the others have ended
		h.home.Drop()
		return true
	}
	h.deleteLooked(small, large, field)
	h.reschedule(field, at, 0)
	return true
}

// Len is the number of fields; 0 means that the key does not exist.
func (h *Hash) Len() int {
	small, large := h.look()
	if large {
		return h.root.count - h.countEnded(small, large)
	}
	return small.count() - h.countEnded(small, large)
}

// All are the fields and values in order. The hash must not be changed meanwhile.
func (h *Hash) All() iter.Seq2[[]byte, []byte] {
	return func(yield func(field, val []byte) bool) {
		h.each(func(e []byte) bool { return h.ended(e) || yield(pairs.keyOf(e), valueOf(e)) })
	}
}

// Span is how many places the fields have, together with those that have ended.
func (h *Hash) Span() int { return h.core.Len() }

// At is the field at one of Span places; ok is false if it has ended.
func (h *Hash) At(place int) (field, val []byte, ok bool) {
	e := h.elementAt(place)
	if h.ended(e) {
		return nil, nil, false
	}
	return pairs.keyOf(e), valueOf(e), true
}

// Places looks at all fields that have ended. It returns the fields by their places in order, from 0 to Len-1, for as long as the hash is not
// changed.
func (h *Hash) Places() (at func(i int) (field, val []byte)) {
	ended := h.endedPlaces()
	return func(i int) (field, val []byte) {
		i += sort.Search(len(ended), func(n int) bool { return ended[n]-n > i })
		e := h.elementAt(i)
		return pairs.keyOf(e), valueOf(e)
	}
}

// Scan visits the fields from a cursor on (0: the start), about count of them, and returns where to go on; 0: the end.
// A small hash is visited whole. A field that is there throughout is visited exactly once.
func (h *Hash) Scan(cursor uint64, count int, visit func(field, val []byte)) (next uint64) {
	return h.scan(cursor, count, func(e []byte) {
		if !h.ended(e) {
			visit(pairs.keyOf(e), valueOf(e))
		}
	})
}
