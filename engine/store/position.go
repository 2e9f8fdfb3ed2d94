package store

import "cmp"

// HashBits is the number of bits of a key's hash that its position holds.
const HashBits = 48

// NodeHashBits is the width of a node's hash, which consists of the collection's number and the node's ID within the collection.
const NodeHashBits = 63

// Position locates a key in the sort order that the whole engine uses: by namespace, slot and hash of the key.
type Position struct {
	Namespace uint32
	Slot      uint16
	Hash      uint64 // HashBits wide; NodeHashBits in namespaces of nodes
}

// Compare orders positions; it returns -1, 0 or +1.
func (p Position) Compare(q Position) int {
	if c := cmp.Compare(p.Namespace, q.Namespace); c != 0 {
		return c
	}
	if c := cmp.Compare(p.Slot, q.Slot); c != 0 {
		return c
	}
	return cmp.Compare(p.Hash, q.Hash)
}

// Range is a contiguous range of stored keys. The zero Range is empty.
type Range struct {
	from, to []byte // stored keys: from included, to excluded
}

// All returns the range of all keys and nodes.
func All() Range {
	return Range{from: appendNamespace(nil, 0), to: []byte{kindKeys + 1}}
}

// InNamespace returns the range of one namespace.
func InNamespace(ns uint32) Range {
	from := appendNamespace(nil, ns)
	return Range{from: from, to: upperBound(from)}
}

// InSlot returns the range of one slot of a namespace.
func InSlot(ns uint32, slot uint16) Range {
	from := appendSlot(nil, ns, slot)
	return Range{from: from, to: upperBound(from)}
}

// InRun returns the range of the records in one slot whose hashes are in [from, to).
func InRun(ns uint32, slot uint16, from, to uint64) Range {
	return Range{from: appendPosition(nil, Position{ns, slot, from}), to: appendPosition(nil, Position{ns, slot, to})}
}

// Between returns the range of the records from one position of a namespace up to another, exclusive.
func Between(from, to Position) Range {
	return Range{from: appendPosition(nil, from), to: appendPosition(nil, to)}
}

// From returns the part of r at or after p.
func (r Range) From(p Position) Range {
	from := appendPosition(nil, p)
	if string(from) > string(r.from) {
		r.from = from
	}
	return r
}
