package script

import (
	"math"
	"strings"
	"unsafe"
)

// Value is any Lua value in 16 bytes, so that a number costs no allocation. The zero Value is nil.
//
// A number has &numberTag as its pointer and its IEEE bits in n. For all else the low three bits of n are the kind. A
// string has its length in the next 29 bits and its hash, or 0 while that is unknown, in the upper 32; the pointer is to
// its bytes, which never change. The pointer of a table, a function, a thread or a userdata is to the object.
type Value struct {
	p unsafe.Pointer
	n uint64
}

type kind uint8

const (
	kindNil kind = iota
	kindFalse
	kindTrue
	kindString
	kindTable
	kindFunction
	kindThread
	kindUserdata
	kindNumber // never in n: the pointer says it
)

const (
	kindMask     = 7
	lengthShift  = 3
	hashShift    = 32
	maxStringLen = 1<<29 - 1 // bytes of a string
	withoutHash  = 1<<hashShift - 1
)

var numberTag, nullTag byte

// bytesOf has every string of one byte, and at its start the pointer for the empty string.
var bytesOf = func() (all [256]byte) {
	for i := range all {
		all[i] = byte(i)
	}
	return all
}()

var (
	falseValue = Value{n: uint64(kindFalse)}
	trueValue  = Value{n: uint64(kindTrue)}
	nullValue  = Value{unsafe.Pointer(&nullTag), uint64(kindUserdata)} // the null of JSON
)

func number(f float64) Value { return Value{unsafe.Pointer(&numberTag), math.Float64bits(f)} }

// setNumber makes v a number. It leaves the pointer alone when it can, which saves the garbage collector's barrier.
func (v *Value) setNumber(f float64) {
	v.n = math.Float64bits(f)
	if v.p != unsafe.Pointer(&numberTag) {
		v.p = unsafe.Pointer(&numberTag)
	}
}

func integer(n int) Value { return number(float64(n)) }

func boolean(b bool) Value {
	if b {
		return trueValue
	}
	return falseValue
}

func tableValue(t *table) Value { return Value{unsafe.Pointer(t), uint64(kindTable)} }

func functionValue(f *function) Value { return Value{unsafe.Pointer(f), uint64(kindFunction)} }

func threadValue(t *thread) Value { return Value{unsafe.Pointer(t), uint64(kindThread)} }

// cellValue is what the register of a captured variable holds. No script sees it.
func cellValue(c *cell) Value { return Value{p: unsafe.Pointer(c)} }

// text makes a string value that shares the bytes of s.
func text(s string) Value {
	if len(s) <= 1 {
		if s == "" {
			return Value{unsafe.Pointer(&bytesOf), uint64(kindString)}
		}
		return oneByte(s[0])
	}
	return Value{unsafe.Pointer(unsafe.StringData(s)), uint64(len(s))<<lengthShift | uint64(kindString)}
}

// alias makes a string value of bytes that the caller leaves alone for as long as the value is in use.
func alias(b []byte) Value { return text(unsafe.String(unsafe.SliceData(b), len(b))) }

func oneByte(c byte) Value {
	return Value{unsafe.Pointer(&bytesOf[c]), 1<<lengthShift | uint64(kindString)}
}

// constant is text with the hash already known, for names that are looked up often.
func constant(s string) Value { return text(s).hashed() }

// names are those that most scripts look up. The library's tables and all programs share their bytes, so that finding one
// takes no comparison of texts.
var names = func() map[string]Value {
	all := map[string]Value{}
	for _, s := range strings.Fields(`redis call pcall error_reply status_reply sha1hex KEYS ARGV ok err
		tonumber tostring type pairs ipairs next unpack error select string table math cjson cmsgpack bit struct
		sub len rep find match gmatch gsub format byte char lower upper insert remove concat getn sort
		floor ceil max min abs random encode decode pack null`) {
		all[s] = constant(s)
	}
	return all
}()

// nameValue is constant, with the bytes that all share if there are any.
func nameValue(s string) Value {
	if v, ok := names[s]; ok {
		return v
	}
	return constant(s)
}

func (v Value) isNumber() bool { return v.p == unsafe.Pointer(&numberTag) }

func (v Value) isNil() bool { return v.p == nil && v.n == 0 }

// falsy says whether v is nil or false.
func (v Value) falsy() bool { return v.p == nil && v.n <= uint64(kindFalse) }

func (v Value) isString() bool { return v.n&kindMask == uint64(kindString) && !v.isNumber() }

func (v Value) isTable() bool { return v.n == uint64(kindTable) && !v.isNumber() }

func (v Value) isFunction() bool { return v.n == uint64(kindFunction) && !v.isNumber() }

func (v Value) kind() kind {
	if v.isNumber() {
		return kindNumber
	}
	return kind(v.n & kindMask)
}

func (v Value) float() float64 { return math.Float64frombits(v.n) }

func (v Value) table() *table { return (*table)(v.p) }

func (v Value) function() *function { return (*function)(v.p) }

func (v Value) thread() *thread { return (*thread)(v.p) }

func (v Value) len() int { return int(uint32(v.n) >> lengthShift) }

// str is the string that v holds; it shares the value's bytes.
func (v Value) str() string { return unsafe.String((*byte)(v.p), v.len()) }

// bytes are the bytes of the string that v holds. Nobody may write to them.
func (v Value) bytes() []byte { return unsafe.Slice((*byte)(v.p), v.len()) }

// hashed is the string v with its hash known. The hash is Lua's own, taken over every byte: it decides the order in
// which pairs and next go.
func (v Value) hashed() Value {
	if v.n>>hashShift != 0 {
		return v
	}
	s := v.str()
	h := uint32(len(s))
	for i := len(s) - 1; i >= 0; i-- {
		h ^= h<<5 + h>>2 + uint32(s[i])
	}
	v.n |= uint64(h) << hashShift
	return v
}

// equal is raw equality, without metamethods.
func equal(a, b Value) bool {
	if a.isNumber() || b.isNumber() {
		return a.p == b.p && a.float() == b.float()
	}
	if a == b {
		return true
	}
	if uint32(a.n) != uint32(b.n) || a.n&kindMask != uint64(kindString) {
		return false
	}
	ha, hb := a.n>>hashShift, b.n>>hashShift
	return (ha == hb || ha == 0 || hb == 0) && a.str() == b.str()
}

var kindNames = [...]Value{
	kindNil: constant("nil"), kindFalse: constant("boolean"), kindTrue: constant("boolean"),
	kindString: constant("string"), kindTable: constant("table"), kindFunction: constant("function"),
	kindThread: constant("thread"), kindUserdata: constant("userdata"), kindNumber: constant("number"),
}

func (v Value) typeName() string { return kindNames[v.kind()].str() }

// owned is a Go string that outlives the script whose value it was.
func (v Value) owned() string { return strings.Clone(v.str()) }

// function is a closure over a compiled prototype, or one of the library's functions.
type function struct {
	proto    *Proto
	native   native
	captured []*cell
	id       uint32
	mark     uint16 // see memory.epoch
}

// native is a function of the library. It returns how many results it has put where c.give puts them.
type native func(c call) int

// cell holds a local variable that a closure captures.
type cell struct{ v Value }
