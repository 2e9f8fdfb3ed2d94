package document

import (
	"bytes"
	"slices"
)

// Find returns the places in a document that the path selects, in the order in which it comes to them. It adds to work how many values it has
// looked at, which a command has for all its paths together. It follows the legacy rules of a Budget.
func (p *Path) Find(doc []byte, work *int) ([]int, error) {
	budget := Budget{Work: *work, Legacy: true}
	defer func() { *work = budget.Work }()
	return Open(doc, &budget).Find(p)
}

// Project computes the values of a projection. It returns an array of them, and their places in it. work is as for Find.
func (p *Path) Project(doc []byte, work *int) (array []byte, places []int, err error) {
	budget := Budget{Work: *work, Legacy: true}
	defer func() { *work = budget.Work }()
	results, places, err := Open(doc, &budget).Project(p)
	if err != nil {
		return nil, nil, err
	}
	return results.flat, places, nil
}

// Find returns the offsets of the nodes that a path selects, in the order in which it comes to them.
func (t *Tree) Find(p *Path) ([]int, error) {
	f := finder{tree: t, Budget: t.budget}
	f.walk(0, p.steps)
	if err := f.Err(); err != nil {
		return nil, err
	}
	return f.places, nil
}

// Project computes the values of a projection. It returns an array of them, and their offsets in it.
func (t *Tree) Project(p *Path) (array *Tree, places []int, err error) {
	f := finder{tree: t, Budget: t.budget}
	result := f.array(f.evaluate(p.projection, 0).nodes)
	if err := f.Err(); err != nil {
		return nil, nil, err
	}
	children(result.nodes[0], 0, func(_, value int) bool {
		places = append(places, value)
		return true
	})
	return Open(result.nodes[0], t.budget), places, nil
}

type finder struct {
	*Budget
	tree      *Tree
	places    []int
	last      *pattern // that was made of a value
	fromRoots map[*expression]cachedResult
}

// offsetSize is the memory that an element of a list of offsets takes.
const offsetSize = 8

// walk follows the steps from a place on.
func (f *finder) walk(at int, steps []step) {
	if f.Work++; f.Work > mostWork {
		return
	}
	if len(steps) == 0 {
		f.Hold(offsetSize)
		f.places = append(f.places, at)
		return
	}
	if !isContainer(KindOf(f.tree.Head(at))) {
		return
	}
	f.choose(at, &steps[0], steps[1:])
	if steps[0].deep {
		f.tree.children(at, func(_, value int) bool {
			f.walk(value, steps)
			return f.Work <= mostWork
		})
	}
}

// choose goes on with the children of a container that the step selects.
func (f *finder) choose(at int, s *step, rest []step) {
	object := KindOf(f.tree.Head(at)) == Object
	switch s.kind {
	case byName:
		for _, name := range s.names {
			if !object {
				return
			}
			if value := f.member(at, name); value >= 0 {
				f.walk(value, rest)
			}
			if f.Work > mostWork {
				return
			}
		}
	case byIndex:
		for _, i := range s.index {
			if object {
				return
			}
			if value := f.element(at, i); value >= 0 {
				f.walk(value, rest)
			}
			if f.Work > mostWork {
				return
			}
		}
	case bySlice:
		if !object {
			f.slice(at, s.slice, rest)
		}
	case all, byTest:
		f.tree.children(at, func(_, value int) bool {
			if f.Work++; s.kind == all || f.passes(s.test, value) {
				f.walk(value, rest)
			}
			return f.Work <= mostWork
		})
	}
}

func (f *finder) member(at int, name []byte) int {
	f.Work += 1 + Len(f.tree.Head(at))/16
	if !f.Spend(len(name) / 256 * Len(f.tree.Head(at))) {
		return -1
	}
	return f.tree.member(at, name)
}

// memberOf is the place of a member's value, or -1.
func memberOf(doc []byte, at int, name []byte) int {
	found := -1
	children(doc, at, func(n, value int) bool {
		if bytes.Equal(word(doc[n:]), name) {
			found = value
			return false
		}
		return true
	})
	return found
}

// element is the place of the i-th element, from the end if i is negative; -1: there is none.
func (f *finder) element(at, i int) int {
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

// nth is the place of the i-th element, which is there, or that of the end.
func nth(doc []byte, at, i int) int {
	if i == Len(doc[at:]) {
		return at + Size(doc[at:])
	}
	p := at + headerSize
	for range i {
		p += Size(doc[p:])
	}
	return p
}

func (f *finder) slice(at int, s slice, rest []step) {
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
	f.tree.children(at, func(_, value int) bool {
		if i >= from && i < to && (i-from)%s.by == 0 {
			f.walk(value, rest)
		}
		i++
		return i < to && f.Work <= mostWork
	})
}

// Parent splits the path into that of an object and the name of a member, where a member can be made; ok is false of all others.
func (p *Path) Parent() (object *Path, name []byte, ok bool) {
	if len(p.steps) == 0 || !p.IsStatic() {
		return nil, nil, false
	}
	last := p.steps[len(p.steps)-1]
	if last.kind != byName {
		return nil, nil, false
	}
	return &Path{Old: p.Old, steps: p.steps[:len(p.steps)-1]}, last.names[0], true
}

// IsStatic says whether the path can select one place at most.
func (p *Path) IsStatic() bool {
	return !slices.ContainsFunc(p.steps, func(s step) bool {
		return s.deep || s.kind > byIndex || len(s.names)+len(s.index) != 1
	})
}
