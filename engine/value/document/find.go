package document

import (
	"bytes"
	"slices"
)

// Find returns the offsets of the nodes that p selects, in traversal order.
func (t *Tree) Find(p *Path) ([]int, error) {
	f := finder{tree: t, Budget: t.budget}
	f.walk(0, p.steps)
	if err := f.Err(); err != nil {
		return nil, err
	}
	return f.offsets, nil
}

// Project evaluates the projection p. It returns an array of the resulting values, and their offsets in that array.
func (t *Tree) Project(p *Path) (array *Tree, offsets []int, err error) {
	f := finder{tree: t, Budget: t.budget}
	result := f.buildArray(f.evaluate(p.projection, 0).nodes)
	if err := f.Err(); err != nil {
		return nil, nil, err
	}
	forEachChild(result.nodes[0], 0, func(_, value int) bool {
		offsets = append(offsets, value)
		return true
	})
	return Open(result.nodes[0], t.budget), offsets, nil
}

// finder evaluates paths and expressions on a tree, and charges the work to its Budget.
type finder struct {
	*Budget
	tree        *Tree
	offsets     []int    // the nodes selected so far
	lastPattern *pattern // the regular expression most recently compiled from a value
	rootResults map[*expression]cachedResult
}

// offsetSize is the memory that is charged for each element of a list of offsets.
const offsetSize = 8

// walk applies steps to the node at offset at, and appends the selected nodes to f.offsets.
func (f *finder) walk(at int, steps []step) {
	if f.Work++; f.Work > maxWork {
		return
	}
	if len(steps) == 0 {
		f.Hold(offsetSize)
		f.offsets = append(f.offsets, at)
		return
	}
	if !isContainer(KindOf(f.tree.Head(at))) {
		return
	}
	f.selectChildren(at, &steps[0], steps[1:])
	if steps[0].recursive {
		f.tree.forEachChild(at, func(_, value int) bool {
			f.walk(value, steps)
			return f.Work <= maxWork
		})
	}
}

// selectChildren walks the steps in rest from each child of the container at offset at that s selects.
func (f *finder) selectChildren(at int, s *step, rest []step) {
	object := KindOf(f.tree.Head(at)) == Object
	switch s.kind {
	case stepNames:
		for _, name := range s.names {
			if !object {
				return
			}
			if value := f.findMember(at, name); value >= 0 {
				f.walk(value, rest)
			}
			if f.Work > maxWork {
				return
			}
		}
	case stepIndexes:
		for _, i := range s.indexes {
			if object {
				return
			}
			if value := f.findElement(at, i); value >= 0 {
				f.walk(value, rest)
			}
			if f.Work > maxWork {
				return
			}
		}
	case stepSlice:
		if !object {
			f.selectSlice(at, s.slice, rest)
		}
	case stepWildcard, stepFilter:
		f.tree.forEachChild(at, func(_, value int) bool {
			if f.Work++; s.kind == stepWildcard || f.passesFilter(s.test, value) {
				f.walk(value, rest)
			}
			return f.Work <= maxWork
		})
	}
}

// findMember returns the offset of the named member's value in the object at offset at, or -1. It charges the work of the search.
func (f *finder) findMember(at int, name []byte) int {
	f.Work += 1 + Len(f.tree.Head(at))/16
	if !f.Spend(len(name) / 256 * Len(f.tree.Head(at))) {
		return -1
	}
	return f.tree.member(at, name)
}

// memberOffset returns the offset of the named member's value in the object at doc[at:], or -1.
func memberOffset(doc []byte, at int, name []byte) int {
	found := -1
	forEachChild(doc, at, func(n, value int) bool {
		if bytes.Equal(readLengthPrefixed(doc[n:]), name) {
			found = value
			return false
		}
		return true
	})
	return found
}

// findElement returns the offset of element i of the array at offset at, or -1 if there is none. A negative i counts from the end.
func (f *finder) findElement(at, i int) int {
	f.Work++
	n := Len(f.tree.Head(at))
	if i < 0 {
		i += n
	}
	if i < 0 || i >= n {
		return -1
	}
	f.Work += i / 16
	return f.tree.Element(at, i)
}

// elementOffset returns the offset of element i of the array at doc[at:]. If i is the array's length, it returns the array's end. i
// must not be greater.
func elementOffset(doc []byte, at, i int) int {
	if i == Len(doc[at:]) {
		return at + Size(doc[at:])
	}
	p := at + headerSize
	for range i {
		p += Size(doc[p:])
	}
	return p
}

// selectSlice walks the steps in rest from each element of the array at offset at that s selects. Negative bounds count from the
// end.
func (f *finder) selectSlice(at int, s sliceSelector, rest []step) {
	n := Len(f.tree.Head(at))
	from, to := s.from, n
	if s.hasTo {
		to = s.to
	}
	if from < 0 {
		from += n
	}
	if to < 0 {
		to += n
	}
	from, to = max(from, 0), min(to, n)
	if from >= to || !f.Spend(to/16) {
		return
	}
	i := 0
	f.tree.forEachChild(at, func(_, value int) bool {
		if i >= from && i < to && (i-from)%s.stride == 0 {
			f.walk(value, rest)
		}
		i++
		return i < to && f.Work <= maxWork
	})
}

// Parent splits a path into the path of an object and the name of a member, so that the member can be created. ok is false unless
// the path is static and ends with a name.
func (p *Path) Parent() (object *Path, name []byte, ok bool) {
	if len(p.steps) == 0 || !p.IsStatic() {
		return nil, nil, false
	}
	last := p.steps[len(p.steps)-1]
	if last.kind != stepNames {
		return nil, nil, false
	}
	return &Path{Old: p.Old, steps: p.steps[:len(p.steps)-1]}, last.names[0], true
}

// IsStatic reports whether the path can select at most one node.
func (p *Path) IsStatic() bool {
	return !slices.ContainsFunc(p.steps, func(s step) bool {
		return s.recursive || s.kind > stepIndexes || len(s.names)+len(s.indexes) != 1
	})
}
