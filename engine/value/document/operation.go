package document

import (
	"encoding/binary"
	"slices"
)

// An Operation is an edit that Tree.Edit applies to each of its target nodes. It has two implementations with the same result:
// change, for a node in memory, and splice, for a node that is not loaded.
type Operation struct {
	change Change
	splice func(s *splicer, i, at int)

	payload   []byte // inserted at every target, without being copied
	allowance int    // size of an argument that is copied instead; that many new bytes are not charged
	depth     int    // nesting depth of the new content, counted from the target

	overwrites     bool // the result does not depend on the node's children
	removes        bool // removes every target
	removesMembers bool // removes the targets that are members of an object
}

// editInMemory returns a copy of node with the operation applied at the given offsets within it. firstIndex is the index of
// offsets[0] among all targets of the edit, and level is the number of containers that enclose node.
func (op *Operation) editInMemory(b *Budget, node []byte, offsets []int, firstIndex, level int) ([]byte, error) {
	var members []bool
	if op.removesMembers {
		members = Members(node, offsets)
	}
	e := editor{doc: node, offsets: offsets, depthOf: func([]byte) int { return op.depth }}
	e.change = func(i int, dst []byte, from int) ([]byte, bool) {
		if members != nil && members[i] {
			return Remove(i, dst, from)
		}
		return op.change(firstIndex+i, dst, from)
	}
	edited, err := e.run(level)
	if e.tooDeep && !b.Legacy {
		err = ErrTooDeep
	}
	return edited, err
}

// Replacing returns an Operation that replaces each target with node.
func Replacing(node []byte) Operation {
	return Operation{
		change:  Replace(node),
		splice:  func(s *splicer, _, at int) { s.insertPayload(at, at+s.tree.nodeSize(at)) },
		payload: node, depth: nestingDepth(node), overwrites: true,
	}
}

// Rewriting returns an Operation that replaces each target with the scalar or empty container that rewrite appends to dst. rewrite
// receives the target's index and its head, which may alias the spare capacity of dst.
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

// Clearing returns an Operation that empties containers, and sets numbers to 0.
func Clearing() Operation {
	return Rewriting(func(dst []byte, _ int, head []byte) []byte { return Cleared(append(dst, head[0]), len(dst)) })
}

// Removing returns an Operation that removes each target.
func Removing() Operation { return Operation{change: Remove, removes: true} }

// Adding returns an Operation that appends a member to each target, which must be an object without a member of that name.
func Adding(name, node []byte) Operation {
	return Operation{
		change: func(_ int, dst []byte, from int) ([]byte, bool) { return Add(dst, from, name, node), true },
		splice: func(s *splicer, _, at int) {
			header, last := s.beginHeader(at), at+s.tree.nodeSize(at)
			s.replace(last, last, appendLengthPrefixed(s.scratch, name))
			s.insertPayload(last, last)
			s.endHeader(header, 1)
		},
		payload: node, depth: 1 + nestingDepth(node),
	}
}

// Extending returns an Operation that appends text to each target, which must be a string.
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

// spendOnArray charges the work of scanning array up to index and of moving its bytes, and reports whether the command may
// continue. An index at the end of the array is free.
func (b *Budget) spendOnArray(array []byte, index int) bool {
	if index == Len(array) {
		return true
	}
	return b.Spend(index/16 + Size(array)/512)
}

// Inserting returns an Operation that inserts elements into each target array. nodes holds count concatenated nodes, and index maps
// an array's length to the position of the insertion.
func Inserting(b *Budget, nodes []byte, count int, index func(length int) int) Operation {
	levels := 0
	for at := 0; at < len(nodes); at += Size(nodes[at:]) {
		levels = max(levels, nestingDepth(nodes[at:]))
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

// Trimming returns an Operation that trims each target array to the elements in the range [from, to). bounds maps an array's length
// to that range.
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

// A Ref identifies a node of a Tree.
type Ref struct {
	Tree   *Tree
	Offset int
}

// Popping returns an Operation that removes one element from each target, which must be a non-empty array. It stores the element of
// target i in popped[i]. index maps an array's length to the position of the element.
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

// Merging returns an Operation that applies a merge patch to each target, as Merge does. A null patch removes the targets that are
// members of an object, and replaces the others with null.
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
		allowance: len(mergePatch), depth: nestingDepth(mergePatch),
	}
}
