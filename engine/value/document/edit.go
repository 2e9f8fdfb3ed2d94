package document

import (
	"errors"
	"slices"
)

// ErrTooLarge says that a change would make a document larger than it may be, or deeper.
var ErrTooLarge = errors.New("the document would be too large or too deep")

// ErrTooDeep reports that a change would make a document deeper than it may be. The legacy rules report ErrTooLarge instead.
var ErrTooDeep = errors.New("recursion limit exceeded")

// Change changes the node that dst has from a place on, up to its end, and returns dst. If keep is false, the node is removed.
type Change func(i int, dst []byte, from int) (_ []byte, keep bool)

// Edit copies a document and changes the given places, each once. A place within another one is changed first. i is the number of a place in the
// sorted list of all; Places makes such a list. Without a node left, the result is empty.
func Edit(doc []byte, places []int, change Change) ([]byte, error) {
	e := editor{doc: doc, places: places, change: change, depth: depth}
	return e.run(0)
}

// run edits a node that so many containers are around.
func (e *editor) run(level int) ([]byte, error) {
	out, keep := e.copy(make([]byte, 0, len(e.doc)+len(e.doc)/8+64), 0, level)
	if !keep {
		return nil, nil
	}
	if len(out) > MostBytes || e.tooLarge {
		return nil, ErrTooLarge
	}
	return out, nil
}

// Places sorts places and leaves out those that are there twice.
func Places(found []int) []int {
	places := slices.Clone(found)
	slices.Sort(places)
	return slices.Compact(places)
}

// Outermost leaves out the sorted places that lie within others.
func Outermost(doc []byte, places []int) []int {
	return Open(doc, &Budget{Legacy: true}).Outermost(slices.Clone(places))
}

type editor struct {
	doc    []byte
	places []int
	next   int
	change Change
	depth  func(changed []byte) int // of a node that has been changed, as far as it is new

	tooDeep  bool
	tooLarge bool // or too deep: then the rest is not copied
}

// depth is how many levels of containers a node has.
func depth(node []byte) (most int) {
	if !isContainer(KindOf(node)) {
		return 0
	}
	children(node, 0, func(_, value int) bool {
		most = max(most, depth(node[value:]))
		return most < MostDepth
	})
	return most + 1
}

// copy appends the node at a place, changed, which so many containers are around.
func (e *editor) copy(dst []byte, at, level int) ([]byte, bool) {
	last := at + Size(e.doc[at:])
	if e.next == len(e.places) || e.places[e.next] >= last {
		return append(dst, e.doc[at:last]...), true
	}
	mine := -1
	if e.places[e.next] == at {
		mine = e.next
		e.next++
	}
	from := len(dst)
	if e.next < len(e.places) && e.places[e.next] < last {
		dst = begin(dst, KindOf(e.doc[at:]))
		count := 0
		children(e.doc, at, func(name, value int) bool {
			start, keep := len(dst), false
			if name >= 0 {
				dst = append(dst, e.doc[name:value]...)
			}
			if dst, keep = e.copy(dst, value, level+1); keep {
				count++
			} else {
				dst = dst[:start]
			}
			e.tooLarge = e.tooLarge || len(dst) > MostBytes
			return !e.tooLarge
		})
		end(dst, from, count)
	} else {
		dst = append(dst, e.doc[at:last]...)
	}
	if mine < 0 {
		return dst, true
	}
	if e.tooLarge {
		return dst, true
	}
	dst, keep := e.change(mine, dst, from)
	e.tooDeep = keep && level+e.depth(dst[from:]) > MostDepth
	e.tooLarge = e.tooDeep
	return dst, keep
}

// Replace is a Change to another node.
func Replace(node []byte) Change {
	return func(_ int, dst []byte, from int) ([]byte, bool) { return append(dst[:from], node...), true }
}

// Remove is a Change that removes a place.
func Remove(_ int, dst []byte, from int) ([]byte, bool) { return dst[:from], false }

// Add appends a member to the object that dst has from a place on.
func Add(dst []byte, from int, name, node []byte) []byte {
	n := Len(dst[from:])
	dst = append(appendWord(dst, name), node...)
	end(dst, from, n+1)
	return dst
}

// Members says of each of the sorted places whether the node there is a member of an object.
func Members(doc []byte, places []int) []bool {
	list, next := make([]bool, len(places)), 0
	var look func(at int)
	look = func(at int) {
		if !isContainer(KindOf(doc[at:])) {
			return
		}
		children(doc, at, func(name, value int) bool {
			last := value + Size(doc[value:])
			if next < len(places) && places[next] == value {
				list[next] = name >= 0
				next++
			}
			if next < len(places) && places[next] < last {
				look(value)
			}
			return next < len(places)
		})
	}
	if len(places) > 0 && places[0] == 0 {
		next++
	}
	look(0)
	return list
}
