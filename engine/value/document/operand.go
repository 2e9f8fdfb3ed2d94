package document

import (
	"bytes"
	"encoding/binary"
)

// The operands of an expression are nodes in memory. To avoid copying a container of a document that is stored in pieces, a stub
// represents it: the container's header, followed by its offset. KindOf, Size and Len work on a stub.

const (
	stubSize = headerSize + 4
	// sliceSize is the memory that is charged for each element of a list of nodes.
	sliceSize = 24
)

func isStub(node []byte) bool { return len(node) == stubSize && Size(node) > stubSize }

func stubOffset(stub []byte) int { return int(binary.LittleEndian.Uint32(stub[headerSize:])) }

// operandAt returns the node at offset at, or a stub for it. It returns a Null node if the budget is exhausted.
func (f *finder) operandAt(at int) []byte {
	head := f.tree.Head(at)
	switch size := Size(head); {
	case f.tree.flat != nil:
		return head
	case isContainer(KindOf(head)) && size > stubSize:
		f.Hold(stubSize)
		return binary.LittleEndian.AppendUint32(append(make([]byte, 0, stubSize), head[:headerSize]...), uint32(at))
	case !f.Hold(size) || !f.Spend(size/256):
		return nullHead[:]
	case size > maxCachedBytes:
		return f.tree.Node(at)
	}
	return bytes.Clone(f.tree.Node(at)) // a small node must not keep its whole piece in memory
}

// loadStub returns the node that a stub represents, or node itself if it is not a stub.
func (f *finder) loadStub(node []byte) []byte {
	switch {
	case !isStub(node):
		return node
	case !f.Hold(Size(node)):
		return nullHead[:]
	}
	return f.tree.Node(stubOffset(node))
}

// forEachOperand calls yield with the name (nil in an array) and value of each child of container, until yield returns false.
// container and the values may be stubs. The memory of the values is not charged.
func (f *finder) forEachOperand(container []byte, yield func(name, value []byte) bool) {
	if !isStub(container) {
		forEachChild(container, 0, func(name, value int) bool {
			if name < 0 {
				return yield(nil, container[value:])
			}
			return yield(readLengthPrefixed(container[name:]), container[value:])
		})
		return
	}
	f.tree.forEachChild(stubOffset(container), func(name, value int) bool {
		memory := f.memory
		node := f.operandAt(value)
		f.memory = memory
		if name < 0 {
			return yield(nil, node)
		}
		return yield(f.tree.memberName(name, value), node)
	})
}
