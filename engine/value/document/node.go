// Package document holds JSON documents: as a compact tree in one piece of memory, with a parser, paths and changes of their own.
//
// What a change makes of a document is part of the replicated state, so nothing here may depend on a library that may change: numbers are written,
// paths are read and duplicate names are resolved by the rules of this package, and tests freeze them.
//
//	node.go        the layout of the tree
//	tree.go        access to a tree that is stored in pieces
//	budget.go      the limits on a command's CPU time and memory
//	parse.go       JSON to a tree
//	decimal.go     numbers that strconv reads slowly
//	text.go        a tree to JSON
//	printer.go     a tree to JSON, part by part
//	path.go        reads JSONPath ("$.a[0]") and the older paths (".a[0]")
//	find.go        the places that a path selects
//	filter.go      the conditions in paths
//	expression.go  the values that conditions compare and projections compute
//	operand.go     the nodes that expressions work on
//	functions.go   the functions and operators of expressions
//	precision.go   arrays of numbers with fewer bits
//	operation.go   the changes that commands make
//	splice.go      changes of a tree in pieces
//	edit.go        changes of a tree in memory
//	arrays.go      changes of arrays
//	merge.go       a document merged with another
package document

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"math/big"
)

// A node is a byte for its kind, and then:
//
//	Integer, Large, Number   8 bytes, little-endian
//	String                   its length as a uvarint, and its bytes
//	Array, Object            how many bytes follow these two numbers, how many elements or members; 4 bytes each, little-endian
//	                         the elements; or for each member its name, as a String has it, and its value
//
// The lengths of containers have a fixed size, so that a change within one need not move it.
type Kind uint8

// The kinds of nodes. The numbers are part of the stored format.
const (
	Null    Kind = 0
	False   Kind = 1
	True    Kind = 2
	Integer Kind = 3 // int64
	Large   Kind = 4 // uint64, beyond int64
	Number  Kind = 5 // float64, finite
	String  Kind = 6
	Array   Kind = 7
	Object  Kind = 8
)

var kindNames = [...]string{
	Null: "null", False: "boolean", True: "boolean", Integer: "integer", Large: "integer", Number: "number", String: "string", Array: "array", Object: "object",
}

// String is the name of the kind that JSON.TYPE gives.
func (k Kind) String() string { return kindNames[k] }

const (
	scalarSize = 9 // of a number
	headerSize = 9 // of a container
	// MostDepth is how deep containers may stand within one another, the outermost one included.
	MostDepth = 128
	// MostBytes is how large a tree may be.
	MostBytes = 64 << 20
)

// KindOf is the kind of the node that b begins with.
func KindOf(b []byte) Kind { return Kind(b[0]) }

func isContainer(k Kind) bool { return k >= Array }

// Size is how many bytes the node takes up that b begins with.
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

// Len is how many elements or members a container has, and how many bytes a string.
func Len(b []byte) int {
	if KindOf(b) == String {
		n, _ := binary.Uvarint(b[1:])
		return int(n)
	}
	return int(binary.LittleEndian.Uint32(b[5:]))
}

// Text is what a String holds.
func Text(b []byte) []byte { return word(b[1:]) }

// word is a length and so many bytes.
func word(b []byte) []byte {
	n, width := binary.Uvarint(b)
	return b[width : width+int(n)]
}

func wordSize(b []byte) int {
	n, width := binary.Uvarint(b)
	return width + int(n)
}

func appendWord(dst, text []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

func bitsOf(b []byte) uint64 { return binary.LittleEndian.Uint64(b[1:]) }

// Int is what an Integer holds.
func Int(b []byte) int64 { return int64(bitsOf(b)) }

// Float is a number of any kind.
func Float(b []byte) float64 {
	switch KindOf(b) {
	case Integer:
		return float64(Int(b))
	case Large:
		return float64(bitsOf(b))
	}
	return math.Float64frombits(bitsOf(b))
}

// IsNumeric says whether the node is a number.
func IsNumeric(b []byte) bool { return KindOf(b) >= Integer && KindOf(b) <= Number }

// IsInteger reports whether the node is an Integer or a Large.
func IsInteger(b []byte) bool { return KindOf(b) == Integer || KindOf(b) == Large }

// BigInt returns what an Integer or a Large holds.
func BigInt(b []byte) *big.Int {
	if KindOf(b) == Large {
		return new(big.Int).SetUint64(bitsOf(b))
	}
	return big.NewInt(Int(b))
}

// AppendBigInt appends an integer. ok is false if it fits in neither an Integer nor a Large.
func AppendBigInt(dst []byte, n *big.Int) (_ []byte, ok bool) {
	if n.IsInt64() {
		return AppendInt(dst, n.Int64()), true
	}
	return appendBits(dst, Large, n.Uint64()), n.IsUint64()
}

func appendBits(dst []byte, k Kind, bits uint64) []byte {
	return binary.LittleEndian.AppendUint64(append(dst, byte(k)), bits)
}

// AppendNull appends null.
func AppendNull(dst []byte) []byte { return append(dst, byte(Null)) }

// AppendInt appends an integer.
func AppendInt(dst []byte, n int64) []byte { return appendBits(dst, Integer, uint64(n)) }

// AppendFloat appends a floating point number.
func AppendFloat(dst []byte, f float64) []byte { return appendBits(dst, Number, math.Float64bits(f)) }

// AppendString appends a string.
func AppendString(dst, text []byte) []byte { return appendWord(append(dst, byte(String)), text) }

// Head is a copy of a node of which only the kind and Len can be asked; of a string or scalar it is the whole.
func Head(b []byte) []byte {
	if isContainer(KindOf(b)) {
		return bytes.Clone(b[:headerSize])
	}
	return bytes.Clone(b[:Size(b)])
}

// Clearable says whether Cleared changes the node: a container that is not empty, or a number that is not 0.
func Clearable(b []byte) bool {
	if isContainer(KindOf(b)) {
		return Len(b) > 0
	}
	return IsNumeric(b) && Float(b) != 0
}

// Cleared empties the container, or sets the number to 0, that dst has from a place on.
func Cleared(dst []byte, from int) []byte {
	if k := KindOf(dst[from:]); isContainer(k) {
		return begin(dst[:from], k)
	}
	return AppendInt(dst[:from], 0)
}

// begin appends the header of a container, which end completes.
func begin(dst []byte, k Kind) []byte { return append(dst, byte(k), 0, 0, 0, 0, 0, 0, 0, 0) }

// end completes the container that begins at from, and ends where dst does.
func end(dst []byte, from, count int) {
	binary.LittleEndian.PutUint32(dst[from+1:], uint32(len(dst)-from-headerSize))
	binary.LittleEndian.PutUint32(dst[from+5:], uint32(count))
}

// children calls yield with each element or member of the container at place at of doc: the place of its name, or -1, and that of its value.
func children(doc []byte, at int, yield func(name, value int) bool) {
	object, last := KindOf(doc[at:]) == Object, at+Size(doc[at:])
	for p := at + headerSize; p < last; {
		name := -1
		if object {
			name = p
			p += wordSize(doc[p:])
		}
		if !yield(name, p) {
			return
		}
		p += Size(doc[p:])
	}
}

var errDamaged = errors.New("malformed document")

// Check says whether b is a document, so that nothing here reads beyond it.
func Check(b []byte) error {
	rest, ok := check(b, MostDepth)
	if !ok || len(rest) > 0 {
		return errDamaged
	}
	return nil
}

// check returns what follows the first node.
func check(b []byte, depth int) (rest []byte, ok bool) {
	if len(b) == 0 {
		return nil, false
	}
	switch k := Kind(b[0]); k {
	case Null, False, True:
		return b[1:], true
	case Integer, Large, Number:
		return b[min(scalarSize, len(b)):], len(b) >= scalarSize
	case String:
		return checkWord(b[1:])
	case Array, Object:
		if len(b) < headerSize || depth == 0 {
			return nil, false
		}
		n, count := int(binary.LittleEndian.Uint32(b[1:])), int(binary.LittleEndian.Uint32(b[5:]))
		if n > len(b)-headerSize {
			return nil, false
		}
		in := b[headerSize : headerSize+n]
		for ; len(in) > 0; count-- {
			if k == Object {
				if in, ok = checkWord(in); !ok {
					return nil, false
				}
			}
			if in, ok = check(in, depth-1); !ok {
				return nil, false
			}
		}
		return b[headerSize+n:], count == 0
	}
	return nil, false
}

func checkWord(b []byte) (rest []byte, ok bool) {
	n, width := binary.Uvarint(b)
	if width <= 0 || n > uint64(len(b)-width) {
		return nil, false
	}
	return b[width+int(n):], true
}
