package document

import "slices"

// Insert puts elements, so many nodes one after the other, before the i-th of the array that dst has from a place on.
func Insert(dst []byte, from, i int, nodes []byte, count int) []byte {
	n := Len(dst[from:])
	dst = slices.Insert(dst, nth(dst, from, i), nodes...)
	end(dst, from, n+count)
	return dst
}

// Cut keeps the elements from <= i < to of the array that dst has from a place on.
func Cut(dst []byte, at, from, to int) []byte {
	first, last := nth(dst, at, from), nth(dst, at, to)
	n := copy(dst[at+headerSize:], dst[first:last])
	dst = dst[:at+headerSize+n]
	end(dst, at, to-from)
	return dst
}

// Take removes the i-th element of the array that dst has from a place on.
func Take(dst []byte, from, i int) []byte {
	n, first := Len(dst[from:]), nth(dst, from, i)
	dst = slices.Delete(dst, first, first+Size(dst[first:]))
	end(dst, from, n-1)
	return dst
}

// Element is the i-th element of an array.
func Element(node []byte, i int) []byte {
	at := nth(node, 0, i)
	return node[at : at+Size(node[at:])]
}

// Index is where the array has an equal value first, from <= i < to; -1: nowhere.
func Index(node, value []byte, from, to int) int {
	return Open(node, &Budget{Legacy: true}).Index(0, value, from, to)
}

// Names calls yield with the names of an object's members.
func Names(node []byte, yield func(name []byte)) {
	children(node, 0, func(name, _ int) bool {
		yield(word(node[name:]))
		return true
	})
}

// Each calls yield with each element, or each name and value.
func Each(node []byte, yield func(name, value []byte)) {
	children(node, 0, func(name, value int) bool {
		var n []byte
		if name >= 0 {
			n = word(node[name:])
		}
		yield(n, node[value:])
		return true
	})
}
