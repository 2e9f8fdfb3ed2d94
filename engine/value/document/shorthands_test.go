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

// Find returns the offsets of the nodes in doc that the path selects, in traversal order. It adds the number of visited values to
// *work, which a command shares among all its paths. It uses the legacy rules of a Budget.
func (p *Path) Find(doc []byte, work *int) ([]int, error) {
	budget := Budget{Work: *work, Legacy: true}
	defer func() { *work = budget.Work }()
	return Open(doc, &budget).Find(p)
}

// Project evaluates a projection on doc. It returns an array of the resulting values, and their offsets in that array. work is as
// for Find.
func (p *Path) Project(doc []byte, work *int) (array []byte, offsets []int, err error) {
	budget := Budget{Work: *work, Legacy: true}
	defer func() { *work = budget.Work }()
	results, offsets, err := Open(doc, &budget).Project(p)
	if err != nil {
		return nil, nil, err
	}
	return results.flat, offsets, nil
}

// ParseQuery is like ParsePath, but also accepts a projection: an expression such as "$.a + 1", which computes values.
func ParseQuery(text []byte) (*Path, error) { return (&Budget{Legacy: true}).ParseQuery(text) }
