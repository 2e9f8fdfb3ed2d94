package document

import (
	"bytes"
	"errors"
	"slices"
)

// ErrWork says that a path would have to look at too many values.
var ErrWork = errors.New("the path selects or looks at too many values")

// mostWork bounds the values that the paths of a command look at, and those that they select.
const mostWork = 20_000_000

// Find returns the places in a document that the path selects, in the order in which it comes to them. It adds to work how many values it has
// looked at, which a command has for all its paths together.
func (p *Path) Find(doc []byte, work *int) ([]int, error) {
	f := finder{doc: doc, work: *work}
	f.walk(0, p.steps)
	if *work = f.work; f.work > mostWork {
		return nil, ErrWork
	}
	return f.places, nil
}

// Project computes the values of a projection. It returns an array of them, and their places in it. work is as for Find.
func (p *Path) Project(doc []byte, work *int) (array []byte, places []int, err error) {
	f := finder{doc: doc, work: *work}
	result := f.array(f.evaluate(p.projection, 0).nodes)
	if *work = f.work; f.work > mostWork {
		return nil, nil, ErrWork
	}
	array = result.nodes[0]
	children(array, 0, func(_, value int) bool {
		places = append(places, value)
		return true
	})
	return array, places, nil
}

type finder struct {
	doc    []byte
	places []int
	work   int
	last   *pattern // that was made of a value
}

// walk follows the steps from a place on.
func (f *finder) walk(at int, steps []step) {
	if f.work++; f.work > mostWork {
		return
	}
	if len(steps) == 0 {
		f.places = append(f.places, at)
		return
	}
	if !isContainer(KindOf(f.doc[at:])) {
		return
	}
	f.choose(at, &steps[0], steps[1:])
	if steps[0].deep {
		children(f.doc, at, func(_, value int) bool {
			f.walk(value, steps)
			return f.work <= mostWork
		})
	}
}

// choose goes on with the children of a container that the step selects.
func (f *finder) choose(at int, s *step, rest []step) {
	object := KindOf(f.doc[at:]) == Object
	switch s.kind {
	case byName:
		for _, name := range s.names {
			if !object {
				return
			}
			if value := f.member(at, name); value >= 0 {
				f.walk(value, rest)
			}
			if f.work > mostWork {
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
			if f.work > mostWork {
				return
			}
		}
	case bySlice:
		if !object {
			f.slice(at, s.slice, rest)
		}
	case all, byTest:
		children(f.doc, at, func(_, value int) bool {
			if f.work++; s.kind == all || f.meets(s.test, value) {
				f.walk(value, rest)
			}
			return f.work <= mostWork
		})
	}
}

func (f *finder) member(at int, name []byte) int {
	f.work += 1 + Len(f.doc[at:])/16
	return memberOf(f.doc, at, name)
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
	f.work++
	n := Len(f.doc[at:])
	if i < 0 {
		i += n
	}
	if i < 0 || i >= n {
		return -1
	}
	f.work += i / 16
	return nth(f.doc, at, i)
}

// nth is the place of the i-th element, which is there, or that of the end.
func nth(doc []byte, at, i int) int {
	p := at + headerSize
	for range i {
		p += Size(doc[p:])
	}
	return p
}

func (f *finder) slice(at int, s slice, rest []step) {
	n := Len(f.doc[at:])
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
	i := 0
	children(f.doc, at, func(_, value int) bool {
		if i >= from && i < to && (i-from)%s.by == 0 {
			f.walk(value, rest)
		}
		i++
		return i < to && f.work <= mostWork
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
