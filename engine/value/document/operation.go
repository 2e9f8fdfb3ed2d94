package document

import (
	"encoding/binary"
	"slices"
)

// An Operation is a change that Tree.Edit makes at each of some places. It has two forms with the same result: change, for a node in memory, and
// splice, for a node that is not loaded.
type Operation struct {
	change Change
	splice func(s *splicer, i, at int)

	payload   []byte // inserted at every place
	allowance int    // size of an argument that is copied instead
	depth     int    // levels of containers that the new parts need, from the place on

	overwrites     bool // the result does not depend on the node's children
	removes        bool
	removesMembers bool
}

// editInMemory applies the operation to a node that so many containers are around. first is the number of the first place.
func (op *Operation) editInMemory(b *Budget, node []byte, places []int, first, level int) ([]byte, error) {
	var members []bool
	if op.removesMembers {
		members = Members(node, places)
	}
	e := editor{doc: node, places: places, depth: func([]byte) int { return op.depth }}
	e.change = func(i int, dst []byte, from int) ([]byte, bool) {
		if members != nil && members[i] {
			return Remove(i, dst, from)
		}
		return op.change(first+i, dst, from)
	}
	edited, err := e.run(level)
	if e.tooDeep && !b.Legacy {
		err = ErrTooDeep
	}
	return edited, err
}

// Replacing replaces nodes with another one.
func Replacing(node []byte) Operation {
	return Operation{
		change:  Replace(node),
		splice:  func(s *splicer, _, at int) { s.insertPayload(at, at+s.tree.nodeSize(at)) },
		payload: node, depth: depth(node), overwrites: true,
	}
}

// Rewriting replaces nodes with scalars or empty containers, which rewrite appends to dst. rewrite gets the number of the place, and the node's head,
// which may be the memory behind dst.
func Rewriting(rewrite func(dst []byte, i int, head []byte) []byte) Operation {
	return Operation{
		change: func(i int, dst []byte, from int) ([]byte, bool) { return rewrite(dst[:from], i, dst[from:]), true },
		splice: func(s *splicer, i, at int) {
			head := s.tree.Head(at)
			s.replace(at, at+Size(head), rewrite(s.scratch, i, head))
		},
		overwrites: true,
	}
}

// Clearing empties containers, and sets numbers to 0.
func Clearing() Operation {
	return Rewriting(func(dst []byte, _ int, head []byte) []byte { return Cleared(append(dst, head[0]), len(dst)) })
}

// Removing removes nodes.
func Removing() Operation { return Operation{change: Remove, removes: true} }

// Adding appends a member to objects that lack it.
func Adding(name, node []byte) Operation {
	return Operation{
		change: func(_ int, dst []byte, from int) ([]byte, bool) { return Add(dst, from, name, node), true },
		splice: func(s *splicer, _, at int) {
			header, last := s.beginHeader(at), at+s.tree.nodeSize(at)
			s.replace(last, last, appendWord(s.scratch, name))
			s.insertPayload(last, last)
			s.endHeader(header, 1)
		},
		payload: node, depth: 1 + depth(node),
	}
}

// Extending appends text to strings.
func Extending(text []byte) Operation {
	return Operation{
		change: func(_ int, dst []byte, from int) ([]byte, bool) {
			return AppendString(dst[:from], slices.Concat(Text(dst[from:]), text)), true
		},
		splice: func(s *splicer, _, at int) {
			head := s.tree.Head(at)
			n, last := Len(head), at+Size(head)
			s.replace(at+1, last-n, binary.AppendUvarint(s.scratch, uint64(n+len(text))))
			s.insertPayload(last, last)
		},
		payload: text,
	}
}

// spendOnArray counts going through an array up to an index, and moving its bytes.
func (b *Budget) spendOnArray(array []byte, index int) bool {
	if index == Len(array) {
		return true
	}
	return b.Spend(index/16 + Size(array)/512)
}

// Inserting inserts elements, so many nodes one after the other, into arrays. index returns the position for an array of a length.
func Inserting(b *Budget, nodes []byte, count int, index func(length int) int) Operation {
	levels := 0
	for at := 0; at < len(nodes); at += Size(nodes[at:]) {
		levels = max(levels, depth(nodes[at:]))
	}
	return Operation{
		change: func(_ int, dst []byte, from int) ([]byte, bool) {
			if i := index(Len(dst[from:])); b.spendOnArray(dst[from:], i) {
				dst = Insert(dst, from, i, nodes, count)
			}
			return dst, true
		},
		splice: func(s *splicer, _, at int) {
			header := s.beginHeader(at)
			position := s.tree.Element(at, index(Len(s.tree.Head(at))))
			s.insertPayload(position, position)
			s.endHeader(header, count)
		},
		payload: nodes, depth: 1 + levels,
	}
}

// Trimming keeps the elements from <= i < to of arrays. bounds returns these for an array of a length.
func Trimming(b *Budget, bounds func(length int) (from, to int)) Operation {
	return Operation{
		change: func(_ int, dst []byte, at int) ([]byte, bool) {
			if from, to := bounds(Len(dst[at:])); b.spendOnArray(dst[at:], from) && b.spendOnArray(dst[at:], to) {
				dst = Cut(dst, at, from, to)
			}
			return dst, true
		},
		splice: func(s *splicer, _, at int) {
			header, head := s.beginHeader(at), s.tree.Head(at)
			from, to := bounds(Len(head))
			s.remove(at+headerSize, s.tree.Element(at, from))
			s.remove(s.tree.Element(at, to), at+Size(head))
			s.endHeader(header, to-from-Len(head))
		},
	}
}

// A Ref is a node of a Tree.
type Ref struct {
	Tree   *Tree
	Offset int
}

// Popping removes one element of arrays that are not empty, and stores it in popped, by the number of the place. index returns the element's position
// for an array of a length.
func Popping(b *Budget, popped []Ref, index func(length int) int) Operation {
	return Operation{
		change: func(i int, dst []byte, from int) ([]byte, bool) {
			position := index(Len(dst[from:]))
			if !b.spendOnArray(dst[from:], position) {
				return dst, true
			}
			element := Element(dst[from:], position)
			if b.Hold(len(element)) {
				popped[i] = Ref{Tree: Open(slices.Clone(element), b)}
			}
			return Take(dst, from, position), true
		},
		splice: func(s *splicer, i, at int) {
			header := s.beginHeader(at)
			element := s.tree.Element(at, index(Len(s.tree.Head(at))))
			popped[i] = Ref{s.tree, element}
			s.remove(element, element+s.tree.nodeSize(element))
			s.endHeader(header, -1)
		},
	}
}

// Merging applies a merge patch, as Merge does. A null patch removes members, and replaces other nodes.
func Merging(b *Budget, mergePatch []byte) Operation {
	if KindOf(mergePatch) != Object {
		op := Replacing(mergePatch)
		op.removesMembers = KindOf(mergePatch) == Null
		return op
	}
	p := &patch{node: mergePatch, budget: b}
	var merged []byte
	return Operation{
		change: func(_ int, dst []byte, from int) ([]byte, bool) {
			if !b.Spend((len(dst) - from) / 256) {
				return dst, true
			}
			merged = p.apply(merged[:0], dst[from:])
			return append(dst[:from], merged...), true
		},
		splice:    func(s *splicer, _, at int) { p.splice(s, at) },
		allowance: len(mergePatch), depth: depth(mergePatch),
	}
}
