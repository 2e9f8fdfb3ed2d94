package collection

import (
	"iter"
	"sort"

	"github.com/larder-db/larder/engine/value"
)

// Hash is a map from fields to values. A small hash (see SmallFields) keeps the order of insertion, as in Redis. A
// large one is ordered by (hash of field, field).
type Hash struct{ hashed }

// Open binds the hash to its home.
func (h *Hash) Open(home Home) {
	h.home = home
	h.shape, h.maxSmall = pairs, SmallFields
}

// Get returns a field's value.
func (h *Hash) Get(field []byte) (val []byte, ok bool) {
	e, ok := h.get(field)
	if !ok || h.expired(e) {
		return nil, false
	}
	return valueOf(e), true
}

// Set stores a field's value, removes its deadline, and reports whether the field is new. The arguments must not alias
// the collection.
func (h *Hash) Set(field, val []byte) (added bool) {
	h.elem = appendPair(h.elem[:0], field, val)
	small, large := h.load()
	if h.timed(large) {
		e, _ := h.getLoaded(small, large, field)
		old, expired := deadlineOf(e), h.expired(e)
		return h.putTimed(field, old, 0, max(len(field), len(val))) || expired
	}
	return h.putLoaded(small, large, field, h.elem, max(len(field), len(val)))
}

// Fill creates the hash, which must not exist, from n distinct fields with their values and deadlines. It skips expired
// fields.
func (h *Hash) Fill(n int, all iter.Seq[value.Field]) {
	if n <= SmallFields {
		h.fillSmall(all)
		return
	}
	g := h.newSorter()
	for f := range all {
		if !h.home.Over(f.Deadline) {
			h.elem = appendTimedPair(h.elem[:0], f.Name, f.Value, f.Deadline)
			g.add(h.elem)
		}
	}
	if g.list.Len() > 0 {
		h.buildAll(&g)
	}
}

// fillSmall has the result and the effort of setting each field. It stores the leading fields at once, while they keep the hash small
// and without deadlines.
func (h *Hash) fillSmall(all iter.Seq[value.Field]) {
	h.leaf, h.parts = h.leaf[:0], h.parts[:0]
	size, isPacking := chunkHeader, true
	for f := range all {
		if h.home.Over(f.Deadline) {
			continue
		}
		if isPacking && f.Deadline == 0 && max(len(f.Name), len(f.Value)) <= SmallElement {
			from := len(h.leaf)
			h.leaf = appendPair(h.leaf, f.Name, f.Value)
			size += chunkRoom(len(h.leaf) - from)
			if size <= smallChunk {
				h.parts = append(h.parts, h.leaf[from:])
				continue
			}
		}
		if isPacking {
			h.createSmall(h.parts)
			isPacking = false
		}
		if f.Deadline == 0 {
			h.Set(f.Name, f.Value)
		} else {
			h.SetUntil(f.Name, f.Value, f.Deadline)
		}
	}
	if isPacking {
		h.createSmall(h.parts)
	}
}

// Delete removes a field and reports whether it existed. Removing the last field deletes the key.
func (h *Hash) Delete(field []byte) bool {
	small, large := h.load()
	if !h.timed(large) {
		return h.deleteLoaded(small, large, field)
	}
	e, found := h.getLoaded(small, large, field)
	if !found || h.expired(e) {
		return false
	}
	at := deadlineOf(e)
	if h.Len() == 1 { // all other fields have expired
		h.home.Drop()
		return true
	}
	h.deleteLoaded(small, large, field)
	h.reschedule(field, at, 0)
	return true
}

// Len returns the number of unexpired fields, or 0 if the key does not exist.
func (h *Hash) Len() int {
	small, large := h.load()
	if large {
		return h.root.count - h.countExpired(small, large)
	}
	return small.count() - h.countExpired(small, large)
}

// All iterates over the fields and values in order. The hash must not be modified during the iteration.
func (h *Hash) All() iter.Seq2[[]byte, []byte] {
	return func(yield func(field, val []byte) bool) {
		h.each(func(e []byte) bool { return h.expired(e) || yield(pairs.keyOf(e), valueOf(e)) })
	}
}

// Span returns the number of stored fields, including expired ones.
func (h *Hash) Span() int { return h.core.Len() }

// At returns the stored field with the given index, for 0 <= index < Span. ok is false if the field has expired.
func (h *Hash) At(index int) (field, val []byte, ok bool) {
	e := h.elementAt(index)
	if h.expired(e) {
		return nil, nil, false
	}
	return pairs.keyOf(e), valueOf(e), true
}

// Places returns a function that maps an index from 0 to Len-1 to the unexpired field with that index. It first visits
// all expired fields. The function is valid until the hash is modified.
func (h *Hash) Places() (at func(i int) (field, val []byte)) {
	expired := h.expiredIndexes()
	return func(i int) (field, val []byte) {
		i += sort.Search(len(expired), func(n int) bool { return expired[n]-n > i })
		e := h.elementAt(i)
		return pairs.keyOf(e), valueOf(e)
	}
}

// Scan visits about count fields, starting at cursor, and returns the next cursor. Cursor 0 starts and ends an
// iteration. A small hash is visited in one call. A field that exists throughout the iteration is visited exactly once.
func (h *Hash) Scan(cursor uint64, count int, visit func(field, val []byte)) (next uint64) {
	return h.scan(cursor, count, func(e []byte) {
		if !h.expired(e) {
			visit(pairs.keyOf(e), valueOf(e))
		}
	})
}
