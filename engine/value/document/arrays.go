package document

import "slices"

// Insert inserts elements before index i of the array at dst[from:], which must be the last node in dst. nodes holds count
// concatenated nodes.
func Insert(dst []byte, from, i int, nodes []byte, count int) []byte {
	n := Len(dst[from:])
	dst = slices.Insert(dst, elementOffset(dst, from, i), nodes...)
	endContainer(dst, from, n+count)
	return dst
}

// Cut trims the array at dst[at:] to the elements in the range [from, to). The array must be the last node in dst.
func Cut(dst []byte, at, from, to int) []byte {
	first, last := elementOffset(dst, at, from), elementOffset(dst, at, to)
	n := copy(dst[at+headerSize:], dst[first:last])
	dst = dst[:at+headerSize+n]
	endContainer(dst, at, to-from)
	return dst
}

// Take removes element i from the array at dst[from:], which must be the last node in dst.
func Take(dst []byte, from, i int) []byte {
	n, first := Len(dst[from:]), elementOffset(dst, from, i)
	dst = slices.Delete(dst, first, first+Size(dst[first:]))
	endContainer(dst, from, n-1)
	return dst
}

// Element returns element i of an array.
func Element(node []byte, i int) []byte {
	at := elementOffset(node, 0, i)
	return node[at : at+Size(node[at:])]
}

// Each calls yield for each child of a container. name is nil for array elements.
func Each(node []byte, yield func(name, value []byte)) {
	forEachChild(node, 0, func(name, value int) bool {
		var n []byte
		if name >= 0 {
			n = readLengthPrefixed(node[name:])
		}
		yield(n, node[value:])
		return true
	})
}
