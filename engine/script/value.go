package script

import (
	"math"
	"strings"
	"unsafe"
)

// Value represents any Lua value in 16 bytes, so that numbers need no allocation. The zero Value is nil.
//
// For a number, p is &numberTag and n holds the IEEE bits. For all other values, the low three bits of n are the kind.
// A string has its length in the next 29 bits and its hash, or 0 if not yet computed, in the upper 32; p points to its
// immutable bytes. For a table, a function, a thread or a userdata, p points to the object.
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
	kindNumber // never stored in n: p identifies numbers
)

const (
	kindMask     = 7
	lengthShift  = 3
	hashShift    = 32
	maxStringLen = 1<<29 - 1 // in bytes
	withoutHash  = 1<<hashShift - 1
)

var numberTag, nullTag byte

// singleBytes backs all one-byte strings. The empty string points to its start.
var singleBytes = func() (all [256]byte) {
	for i := range all {
		all[i] = byte(i)
	}
	return all
}()

var (
	falseValue = Value{n: uint64(kindFalse)}
	trueValue  = Value{n: uint64(kindTrue)}
	nullValue  = Value{unsafe.Pointer(&nullTag), uint64(kindUserdata)} // cjson.null
)

func number(f float64) Value { return Value{unsafe.Pointer(&numberTag), math.Float64bits(f)} }

// setNumber sets v to f. It writes the pointer only if that changes, which avoids the garbage collector's write
// barrier.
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

// cellValue wraps c for the register of a captured variable. Scripts never see such a value.
func cellValue(c *cell) Value { return Value{p: unsafe.Pointer(c)} }

// text returns a Lua string that shares the bytes of s.
func text(s string) Value {
	if len(s) <= 1 {
		if s == "" {
			return Value{unsafe.Pointer(&singleBytes), uint64(kindString)}
		}
		return oneByte(s[0])
	}
	return Value{unsafe.Pointer(unsafe.StringData(s)), uint64(len(s))<<lengthShift | uint64(kindString)}
}

// alias returns a Lua string that shares b. The caller must not modify b while the value is in use.
func alias(b []byte) Value { return text(unsafe.String(unsafe.SliceData(b), len(b))) }

func oneByte(c byte) Value {
	return Value{unsafe.Pointer(&singleBytes[c]), 1<<lengthShift | uint64(kindString)}
}

// constant is like text, but precomputes the hash, for names that are looked up often.
func constant(s string) Value { return text(s).hashed() }

// names interns the names that most scripts use. The library tables and all programs share these bytes, so a lookup
// compares only pointers.
var names = func() map[string]Value {
	all := map[string]Value{}
	for s := range strings.FieldsSeq(`redis call pcall error_reply status_reply sha1hex KEYS ARGV ok err
		tonumber tostring type pairs ipairs next unpack error select string table math cjson cmsgpack bit struct
		sub len rep find match gmatch gsub format byte char lower upper insert remove concat getn sort
		floor ceil max min abs random encode decode pack null`) {
		all[s] = constant(s)
	}
	return all
}()

// nameValue is like constant, but returns the interned string if s is in names.
func nameValue(s string) Value {
	if v, ok := names[s]; ok {
		return v
	}
	return constant(s)
}

func (v Value) isNumber() bool { return v.p == unsafe.Pointer(&numberTag) }

func (v Value) isNil() bool { return v.p == nil && v.n == 0 }

// falsy reports whether v is nil or false.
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

// str returns the string in v without copying it.
func (v Value) str() string { return unsafe.String((*byte)(v.p), v.len()) }

// bytes returns the bytes of the string in v. The caller must not modify them.
func (v Value) bytes() []byte { return unsafe.Slice((*byte)(v.p), v.len()) }

// hashed returns the string v with its hash cached. It uses Lua's hash function over every byte, because the hash
// determines the iteration order of pairs and next.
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

// equal reports whether a and b are equal without metamethods.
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

// owned returns a copy of the string in v that stays valid after the script ends.
func (v Value) owned() string { return strings.Clone(v.str()) }

// function is a closure of a Proto, or a native function.
type function struct {
	proto    *Proto
	native   native
	upvalues []*cell
	id       uint32
	mark     uint16 // see memory.epoch

	cloneNative func() native // if set, returns a copy of native for a fork
}

// native is a library function written in Go. It stores its results starting at stack index c.base-1 and returns their
// number, or -1 to yield. It raises errors by panicking. Most are named after their Lua function: stringRep implements
// string.rep.
type native func(c call) int

// cell holds a local variable that a closure captures.
type cell struct{ v Value }
