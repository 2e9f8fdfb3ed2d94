// Package document implements JSON documents. A document is a tree of nodes, encoded as one compact byte sequence, and a node is
// identified by its offset in that sequence. Some exported names call such an offset a place.
//
// The result of an edit is part of the replicated state, so it must not depend on library behavior that may change. This package
// therefore defines its own rules for formatting numbers, parsing paths and resolving duplicate names, and tests pin them. Error
// messages appear in the replies of logged commands, where scripts can read and store them, so they must not change either.
//
//	node.go        the encoding of nodes
//	tree.go        access to a document that is stored in pieces
//	index.go       cached offsets of the children of large containers
//	seek.go        finding a child, with the same work whether or not there is such an index
//	budget.go      the limits on a command's CPU time and memory
//	parse.go       the JSON parser
//	decimal.go     conversion of numbers on which strconv is slow
//	text.go        formatting as JSON
//	printer.go     incremental formatting as JSON
//	path.go        the parser for JSONPath ("$.a[0]") and legacy paths (".a[0]")
//	find.go        evaluation of paths
//	filter.go      filter conditions in paths
//	pattern.go     regular expressions in conditions
//	expression.go  expressions in conditions and projections
//	operand.go     the nodes that expressions operate on
//	functions.go   the functions and operators of expressions
//	precision.go   rounding of numeric arrays to a lower precision
//	operation.go   the edits that commands make
//	skip.go        passing over the children of large containers
//	splice.go      editing without copying the document
//	edit.go        editing by copying the document in memory
//	arrays.go      operations on arrays
//	merge.go       merge patches
package document

import (
	"encoding/binary"
	"errors"
	"math"
	"math/big"
)

// Kind is the type of a node. A node is encoded as one byte for its kind, followed by:
//
//	Null, False, True        nothing
//	Integer, Large, Number   8 bytes, little-endian
//	String                   its length as a uvarint, and its bytes
//	Array, Object            the size of the children in bytes, and their number (4 bytes each, little-endian);
//	                         then the elements, or for each member its name (uvarint length and bytes) and its value
//
// A container's header has a fixed size, so that updating it does not move the children.
type Kind uint8

// The kinds of nodes. The numbers are part of the stored format.
const (
	Null    Kind = 0
	False   Kind = 1
	True    Kind = 2
	Integer Kind = 3 // int64
	Large   Kind = 4 // uint64 greater than MaxInt64
	Number  Kind = 5 // float64, finite
	String  Kind = 6
	Array   Kind = 7
	Object  Kind = 8
)

var kindNames = [...]string{
	Null: "null", False: "boolean", True: "boolean", Integer: "integer", Large: "integer", Number: "number", String: "string", Array: "array", Object: "object",
}

// String returns the name of the kind as JSON.TYPE reports it.
func (k Kind) String() string { return kindNames[k] }

const (
	scalarSize = 9 // size of a numeric node
	headerSize = 9 // size of a container's header
	// MostDepth is the maximum nesting depth of containers, including the outermost one.
	MostDepth = 128
	// MostBytes is the maximum size of an encoded document.
	MostBytes = 64 << 20
)

// KindOf returns the kind of the node at the start of b.
func KindOf(b []byte) Kind { return Kind(b[0]) }

func isContainer(k Kind) bool { return k >= Array }

// Size returns the encoded size of the node at the start of b, including its children.
func Size(b []byte) int {
	switch Kind(b[0]) {
	case Null, False, True:
		return 1
	case String:
		n, width := binary.Uvarint(b[1:])
		return 1 + width + int(n)
	case Array, Object:
		return headerSize + int(binary.LittleEndian.Uint32(b[1:]))
	}
	return scalarSize
}

// Len returns the number of children of the container, or of bytes of the string, at the start of b.
func Len(b []byte) int {
	if KindOf(b) == String {
		n, _ := binary.Uvarint(b[1:])
		return int(n)
	}
	return int(binary.LittleEndian.Uint32(b[5:]))
}

// Text returns the contents of the String node at the start of b.
func Text(b []byte) []byte { return readLengthPrefixed(b[1:]) }

// readLengthPrefixed returns the bytes that follow the uvarint length at the start of b.
func readLengthPrefixed(b []byte) []byte {
	n, width := binary.Uvarint(b)
	return b[width : width+int(n)]
}

// lengthPrefixedSize returns the size of the length-prefixed string at the start of b, including the prefix.
func lengthPrefixedSize(b []byte) int {
	n, width := binary.Uvarint(b)
	return width + int(n)
}

func appendLengthPrefixed(dst, text []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

// numberBits returns the raw 64 bits of the numeric node at the start of b.
func numberBits(b []byte) uint64 { return binary.LittleEndian.Uint64(b[1:]) }

// Int returns the value of the Integer node at the start of b.
func Int(b []byte) int64 { return int64(numberBits(b)) }

// Float returns the value of a numeric node of any kind as a float64.
func Float(b []byte) float64 {
	switch KindOf(b) {
	case Integer:
		return float64(Int(b))
	case Large:
		return float64(numberBits(b))
	}
	return math.Float64frombits(numberBits(b))
}

// IsNumeric reports whether the node is an Integer, a Large or a Number.
func IsNumeric(b []byte) bool { return KindOf(b) >= Integer && KindOf(b) <= Number }

// IsInteger reports whether the node is an Integer or a Large.
func IsInteger(b []byte) bool { return KindOf(b) == Integer || KindOf(b) == Large }

// BigInt returns the value of an Integer or Large node.
func BigInt(b []byte) *big.Int {
	if KindOf(b) == Large {
		return new(big.Int).SetUint64(numberBits(b))
	}
	return big.NewInt(Int(b))
}

// AppendBigInt appends n as an Integer or Large node. ok is false if it fits in neither.
func AppendBigInt(dst []byte, n *big.Int) (_ []byte, ok bool) {
	if n.IsInt64() {
		return AppendInt(dst, n.Int64()), true
	}
	return appendNumberBits(dst, Large, n.Uint64()), n.IsUint64()
}

// appendNumberBits appends a numeric node of kind k with the given raw bits.
func appendNumberBits(dst []byte, k Kind, bits uint64) []byte {
	return binary.LittleEndian.AppendUint64(append(dst, byte(k)), bits)
}

// AppendNull appends a Null node.
func AppendNull(dst []byte) []byte { return append(dst, byte(Null)) }

// AppendInt appends an Integer node.
func AppendInt(dst []byte, n int64) []byte { return appendNumberBits(dst, Integer, uint64(n)) }

// AppendFloat appends a Number node.
func AppendFloat(dst []byte, f float64) []byte {
	return appendNumberBits(dst, Number, math.Float64bits(f))
}

// AppendString appends a String node.
func AppendString(dst, text []byte) []byte {
	return appendLengthPrefixed(append(dst, byte(String)), text)
}

// Clearable reports whether Cleared would change the node, that is, whether it is a non-empty container or a nonzero number.
func Clearable(b []byte) bool {
	if isContainer(KindOf(b)) {
		return Len(b) > 0
	}
	return IsNumeric(b) && Float(b) != 0
}

// Cleared replaces the last node in dst, which starts at from, with an empty container of the same kind, or with 0 if it is not a
// container.
func Cleared(dst []byte, from int) []byte {
	if k := KindOf(dst[from:]); isContainer(k) {
		return beginContainer(dst[:from], k)
	}
	return AppendInt(dst[:from], 0)
}

// beginContainer appends the header of an empty container. After appending children, call endContainer.
func beginContainer(dst []byte, k Kind) []byte { return append(dst, byte(k), 0, 0, 0, 0, 0, 0, 0, 0) }

// endContainer fills in the header of the container at dst[from:], which has count children and extends to the end of dst.
func endContainer(dst []byte, from, count int) {
	binary.LittleEndian.PutUint32(dst[from+1:], uint32(len(dst)-from-headerSize))
	binary.LittleEndian.PutUint32(dst[from+5:], uint32(count))
}

// forEachChild calls yield for each child of the container at doc[at:], until yield returns false. It passes the offsets of the
// child's name, which is -1 for an array element, and of its value.
func forEachChild(doc []byte, at int, yield func(name, value int) bool) {
	object, last := KindOf(doc[at:]) == Object, at+Size(doc[at:])
	for p := at + headerSize; p < last; {
		name := -1
		if object {
			name = p
			p += lengthPrefixedSize(doc[p:])
		}
		if !yield(name, p) {
			return
		}
		p += Size(doc[p:])
	}
}

var errMalformed = errors.New("malformed document")

// Check returns an error unless b is exactly one well-formed document. The functions of this package do not read beyond such a
// document.
func Check(b []byte) error {
	rest, ok := checkNode(b, MostDepth)
	if !ok || len(rest) > 0 {
		return errMalformed
	}
	return nil
}

// checkNode validates the node at the start of b, which may have up to depth levels of containers, and returns the bytes after it.
func checkNode(b []byte, depth int) (rest []byte, ok bool) {
	if len(b) == 0 {
		return nil, false
	}
	switch k := Kind(b[0]); k {
	case Null, False, True:
		return b[1:], true
	case Integer, Large, Number:
		return b[min(scalarSize, len(b)):], len(b) >= scalarSize
	case String:
		return checkLengthPrefixed(b[1:])
	case Array, Object:
		if len(b) < headerSize || depth == 0 {
			return nil, false
		}
		n, count := int(binary.LittleEndian.Uint32(b[1:])), int(binary.LittleEndian.Uint32(b[5:]))
		if n > len(b)-headerSize {
			return nil, false
		}
		body := b[headerSize : headerSize+n]
		for ; len(body) > 0; count-- {
			if k == Object {
				if body, ok = checkLengthPrefixed(body); !ok {
					return nil, false
				}
			}
			if body, ok = checkNode(body, depth-1); !ok {
				return nil, false
			}
		}
		return b[headerSize+n:], count == 0
	}
	return nil, false
}

// checkLengthPrefixed validates the length-prefixed string at the start of b, and returns the bytes after it.
func checkLengthPrefixed(b []byte) (rest []byte, ok bool) {
	n, width := binary.Uvarint(b)
	if width <= 0 || n > uint64(len(b)-width) {
		return nil, false
	}
	return b[width+int(n):], true
}
