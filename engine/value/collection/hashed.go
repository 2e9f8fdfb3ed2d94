package collection

import (
	"bytes"

	"github.com/larder-db/larder/engine/value"
)

// hashed implements the operations that hashes, sets and the member index of sorted sets share. Elements are looked up
// by key, which is a field or a member. A large collection orders them by the key's hash.
type hashed struct {
	core
	shape    shape
	treeID   int
	maxSmall int // maximum number of elements in a small collection
}

// tree returns the tree that is ordered by hash.
func (h *hashed) tree() tree { return tree{core: &h.core, treeID: h.treeID, shape: h.shape} }

// find returns the index of the element with the given key in a small collection, or the number of elements if there is
// none.
func (h *hashed) find(small chunk, key []byte) (at int, ok bool) {
	if h.shape == members {
		return small.indexOf(0, key)
	}
	for i := range small.count() {
		if bytes.Equal(h.shape.keyOf(small.elem(i)), key) {
			return i, true
		}
	}
	return small.count(), false
}

// get returns the element with the given key, and whether it exists.
func (h *hashed) get(key []byte) (e []byte, ok bool) {
	small, large := h.load()
	return h.getLoaded(small, large, key)
}

// getLoaded is like get, given the results of load.
func (h *hashed) getLoaded(small chunk, large bool, key []byte) (e []byte, ok bool) {
	if !large {
		i, ok := h.find(small, key)
		if !ok {
			return nil, false
		}
		return small.elem(i), true
	}
	q := h.hashKey(key)
	return h.getLarge(&q)
}

// put stores e and reports whether it is new. key is the field or member in e. longest is the length of the longest
// part of e that SmallElement limits.
func (h *hashed) put(key, e []byte, longest int) (added bool) {
	small, large := h.load()
	return h.putLoaded(small, large, key, e, longest)
}

// putLoaded is like put, given the results of load.
func (h *hashed) putLoaded(small chunk, large bool, key, e []byte, longest int) (added bool) {
	if !large {
		i, ok := h.find(small, key)
		switch {
		case ok && h.shape == members: // the member is the whole element
			return false
		case longest > SmallElement || len(small)+chunkRoom(len(e)) > smallChunk:
		case ok:
			h.replaceSmall(small, i, e)
			return false
		case small.count() < h.maxSmall:
			h.insertSmall(small, i, e, h.enc&value.Timed) // Timed or Natural: the set no longer holds only integers
			return true
		}
		h.grow(small.cloneElements())
	}
	return h.putLarge(key, e)
}

// putLarge is like put for a large collection whose root is loaded.
func (h *hashed) putLarge(key, e []byte) (added bool) {
	q := h.hashKey(key)
	t := h.tree()
	pos, found := t.seek(&q)
	if !pos.ok {
		return !found
	}
	before := h.root
	switch {
	case found && h.shape == members:
	case found:
		t.replace(&pos, e)
	default:
		h.prefetchLeaf(pos.chunk)
		t.insert(&pos, e)
		h.root.count++
	}
	if h.root != before {
		h.saveRoot()
	}
	return !found
}

// grow converts a small collection with the given elements into a large one.
func (h *hashed) grow(elems [][]byte) {
	g := h.newSorter()
	for _, e := range elems {
		g.add(e)
	}
	h.buildAll(&g)
}

// buildAll creates a large collection from the sorted elements, including the deadline tree if any element has a
// deadline.
func (h *hashed) buildAll(g *hashSorter) {
	h.initLarge()
	g.build()
	h.root.count = g.list.Len()
	if h.shape == pairs {
		g.buildDeadlines()
	}
	h.saveRoot()
}

// deleteLoaded deletes the element with the given key and reports whether it existed, given the results of load.
// Deleting the last element deletes the collection.
func (h *hashed) deleteLoaded(small chunk, large bool, key []byte) bool {
	if !large {
		i, ok := h.find(small, key)
		if ok {
			h.removeSmall(small, i, i+1)
		}
		return ok
	}
	q := h.hashKey(key)
	t := h.tree()
	pos, found := t.seek(&q)
	if !found {
		return false
	}
	if h.root.count == 1 {
		h.home.Drop()
		return true
	}
	t.remove(&pos, 1)
	h.root.count--
	h.saveRoot()
	return true
}

// each calls visit for each element in order, until visit returns false.
func (h *hashed) each(visit func(e []byte) bool) {
	small, large := h.load()
	if large {
		t := h.tree()
		t.walk(t.seekRange(0, 1, h.root.count), 1, visit)
		return
	}
	for i := range small.count() {
		if !visit(small.elem(i)) {
			h.home.Passed(i + 1)
			return
		}
	}
	h.home.Passed(small.count())
}

// elementAt returns element i in order, or nil if it is unavailable.
func (h *hashed) elementAt(i int) []byte {
	small, large := h.load()
	if !large {
		if i >= small.count() {
			return nil
		}
		return small.elem(i)
	}
	t := h.tree()
	pos := t.seekIndex(i)
	return pos.elem()
}

// scan implements the Scan methods. A cursor is the hash at which to resume, and is always 0 for a small collection. If
// the home has a method CursorGroupBits, that many low bits of the returned cursor are zero.
func (h *hashed) scan(cursor uint64, count int, visit func(e []byte)) (next uint64) {
	if !h.Large() {
		h.each(func(e []byte) bool { visit(e); return true })
		return 0
	}
	bits := h.home.CursorGroupBits()
	q := searchKey{cursor, nil}
	t := h.tree()
	pos, _ := t.seek(&q)
	n, last := 0, uint64(0)
	t.walk(pos, 1, func(e []byte) bool {
		if n >= count-1 { // the hashes of earlier elements cannot end the page
			hash := h.home.Hash(h.shape.keyOf(e)) >> bits
			if n >= count && hash != last {
				next = hash << bits
				return false
			}
			last = hash
		}
		visit(e)
		n++
		return true
	})
	h.home.Passed(n)
	return next
}
