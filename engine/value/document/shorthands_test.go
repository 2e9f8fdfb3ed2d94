package document

import (
	"slices"
)

// This file has the accessors and shorthands that only tests use.

// Edit returns a copy of doc in which change has been applied to the node at each offset. The offsets must be sorted and distinct,
// as Places returns them. A nested node is changed before the node that contains it. The result is empty if the root is removed.
func Edit(doc []byte, offsets []int, change Change) ([]byte, error) {
	e := editor{doc: doc, offsets: offsets, change: change, depthOf: nestingDepth}
	return e.run(0)
}

// Outermost returns those of the sorted offsets whose nodes are not nested in the node at another of them.
func Outermost(doc []byte, offsets []int) []int {
	return Open(doc, &Budget{Legacy: true}).Outermost(slices.Clone(offsets))
}

// Equal reports whether two nodes have the same value. Numbers are compared numerically, and the order of an object's members is
// ignored.
func Equal(a, b []byte) bool { return (&Budget{Legacy: true}).equal(a, b) }
