package document

import (
	"bytes"
	"encoding/binary"
)

// The operands of an expression are nodes in memory. A container of a document in pieces is not copied for that: a stub stands for it, which is its
// header and its offset. KindOf, Size and Len work on a stub.

const (
	stubSize = headerSize + 4
	// sliceSize is the memory that an element of a list of nodes takes.
	sliceSize = 24
)

func isStub(node []byte) bool { return len(node) == stubSize && Size(node) > stubSize }

func stubOffset(stub []byte) int { return int(binary.LittleEndian.Uint32(stub[headerSize:])) }

// operand returns the node at an offset, or its stub.
func (f *finder) operand(at int) []byte {
	head := f.tree.Head(at)
	switch size := Size(head); {
	case f.tree.flat != nil:
		return head
	case isContainer(KindOf(head)) && size > stubSize:
		f.Hold(stubSize)
		return binary.LittleEndian.AppendUint32(append(make([]byte, 0, stubSize), head[:headerSize]...), uint32(at))
	case !f.Hold(size) || !f.Spend(size/256):
		return nullHead[:]
	case size > maxCached:
		return f.tree.Node(at)
	}
	return bytes.Clone(f.tree.Node(at)) // a small node must not keep its piece in memory
}

// load returns the node that an operand stands for.
func (f *finder) load(node []byte) []byte {
	switch {
	case !isStub(node):
		return node
	case !f.Hold(Size(node)):
		return nullHead[:]
	}
	return f.tree.Node(stubOffset(node))
}

// each calls yield with the name, or nil, and the value of each child of an operand, until yield returns false. The memory of the values is not counted.
func (f *finder) each(container []byte, yield func(name, value []byte) bool) {
	if !isStub(container) {
		children(container, 0, func(name, value int) bool {
			if name < 0 {
				return yield(nil, container[value:])
			}
			return yield(word(container[name:]), container[value:])
		})
		return
	}
	f.tree.children(stubOffset(container), func(name, value int) bool {
		memory := f.memory
		node := f.operand(value)
		f.memory = memory
		if name < 0 {
			return yield(nil, node)
		}
		return yield(f.tree.name(name, value), node)
	})
}
