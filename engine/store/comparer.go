package store

import "github.com/cockroachdb/pebble/v2"

// comparer orders stored keys bytewise. Only Split is customized. The prefix that bloom filters hold is the position for a key's
// record, the whole stored key for a node, and the kind for the deadline index, which is never looked up by key. Tables on disk
// depend on Split, so it must never change; the comparer's name includes a version for this reason.
var comparer = func() *pebble.Comparer {
	c := *pebble.DefaultComparer
	c.Name = "larder.store.v1"
	c.Split = split
	return &c
}()

func split(stored []byte) int {
	n := len(stored)
	if n == 0 {
		return 0
	}
	switch stored[0] {
	case kindKeys:
		switch {
		case n <= slotSize:
			return n
		case isNode(stored):
			return n
		default:
			return min(n, positionSize)
		}
	case kindDue:
		return min(n, duePrefixSize)
	}
	return n
}
