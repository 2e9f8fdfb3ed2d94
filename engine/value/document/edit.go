package document

import (
	"errors"
	"slices"
)

// ErrTooLarge is returned when a change would make a document exceed MostBytes or, under the legacy rules, MostDepth.
var ErrTooLarge = errors.New("the document would be too large or too deep")

// ErrTooDeep is returned when a change would make a document exceed MostDepth. The legacy rules return ErrTooLarge instead.
var ErrTooDeep = errors.New("recursion limit exceeded")

// A Change modifies the node at dst[from:], which is the last node in dst, and returns the updated dst. i is the node's index in
// the list of offsets being edited. If keep is false, the node is removed.
type Change func(i int, dst []byte, from int) (_ []byte, keep bool)

// run returns the edited copy of e.doc, or nil if its root is removed. level is the number of containers that enclose e.doc.
func (e *editor) run(level int) ([]byte, error) {
	out, keep := e.copyNode(make([]byte, 0, len(e.doc)+len(e.doc)/8+64), 0, level)
	if !keep {
		return nil, nil
	}
	if len(out) > MostBytes || e.tooLarge {
		return nil, ErrTooLarge
	}
	return out, nil
}

// Places returns a sorted copy of the offsets in found, without duplicates.
func Places(found []int) []int {
	offsets := slices.Clone(found)
	slices.Sort(offsets)
	return slices.Compact(offsets)
}

// editor holds the state of an edit that copies a document in memory.
type editor struct {
	doc     []byte
	offsets []int
	next    int // index of the first offset that has not been visited
	change  Change
	depthOf func(changed []byte) int // returns the nesting depth of the new parts of a changed node

	tooDeep  bool
	tooLarge bool // also set with tooDeep; stops the copying
}

// nestingDepth returns the number of container levels in node, which is 0 for a scalar. It stops early once the result exceeds
// MostDepth.
func nestingDepth(node []byte) (deepest int) {
	if !isContainer(KindOf(node)) {
		return 0
	}
	forEachChild(node, 0, func(_, value int) bool {
		deepest = max(deepest, nestingDepth(node[value:]))
		return deepest < MostDepth
	})
	return deepest + 1
}

// copyNode appends the node at offset at to dst, with the changes to it and its descendants applied. level is the number of
// containers that enclose the node. It returns false if the node is to be removed.
func (e *editor) copyNode(dst []byte, at, level int) ([]byte, bool) {
	last := at + Size(e.doc[at:])
	if e.next == len(e.offsets) || e.offsets[e.next] >= last {
		return append(dst, e.doc[at:last]...), true
	}
	index := -1
	if e.offsets[e.next] == at {
		index = e.next
		e.next++
	}
	from := len(dst)
	if e.next < len(e.offsets) && e.offsets[e.next] < last {
		dst = beginContainer(dst, KindOf(e.doc[at:]))
		count := 0
		forEachChild(e.doc, at, func(name, value int) bool {
			start, keep := len(dst), false
			if name >= 0 {
				dst = append(dst, e.doc[name:value]...)
			}
			if dst, keep = e.copyNode(dst, value, level+1); keep {
				count++
			} else {
				dst = dst[:start]
			}
			e.tooLarge = e.tooLarge || len(dst) > MostBytes
			return !e.tooLarge
		})
		endContainer(dst, from, count)
	} else {
		dst = append(dst, e.doc[at:last]...)
	}
	if index < 0 {
		return dst, true
	}
	if e.tooLarge {
		return dst, true
	}
	dst, keep := e.change(index, dst, from)
	e.tooDeep = keep && level+e.depthOf(dst[from:]) > MostDepth
	e.tooLarge = e.tooDeep
	return dst, keep
}

// Replace returns a Change that replaces its target with node.
func Replace(node []byte) Change {
	return func(_ int, dst []byte, from int) ([]byte, bool) { return append(dst[:from], node...), true }
}

// Remove is a Change that removes its target.
func Remove(_ int, dst []byte, from int) ([]byte, bool) { return dst[:from], false }

// Add appends a member to the object at dst[from:], which must be the last node in dst.
func Add(dst []byte, from int, name, node []byte) []byte {
	n := Len(dst[from:])
	dst = append(appendLengthPrefixed(dst, name), node...)
	endContainer(dst, from, n+1)
	return dst
}

// Members reports, for each of the sorted offsets, whether the node there is a member of an object.
func Members(doc []byte, offsets []int) []bool {
	isMember, next := make([]bool, len(offsets)), 0
	var visit func(at int)
	visit = func(at int) {
		if !isContainer(KindOf(doc[at:])) {
			return
		}
		forEachChild(doc, at, func(name, value int) bool {
			last := value + Size(doc[value:])
			if next < len(offsets) && offsets[next] == value {
				isMember[next] = name >= 0
				next++
			}
			if next < len(offsets) && offsets[next] < last {
				visit(value)
			}
			return next < len(offsets)
		})
	}
	if len(offsets) > 0 && offsets[0] == 0 {
		next++
	}
	visit(0)
	return isMember
}
