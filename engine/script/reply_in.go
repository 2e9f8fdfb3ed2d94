package script

import (
	"math"

	"github.com/larder-db/larder/engine/reply"
)

// in makes Lua values of the reply to redis.call. It is a reply.Writer.
type in struct {
	s      *State
	resp3  bool
	result Value
	failed bool // the reply is an error
	reason string
	open   []level
}

// level is an array, a map or a set that still waits for elements.
type level struct {
	into    *table
	missing int // elements, or keys and values of a map
	next    int // the index of the next element of an array
	shape   shape
	key     Value
}

type shape uint8

const (
	shapeArray shape = iota
	shapeMap
	shapeSet
)

func (r *in) reset(resp3 bool) {
	r.resp3, r.result, r.failed, r.reason = resp3, Value{}, false, ""
	r.open = r.open[:0]
}

// hasRoom says whether so many bytes more may be allocated, and ends the script otherwise: after a Hold, later.
func (r *in) hasRoom(n int) bool {
	if n > r.s.bytes {
		r.s.charge(n)
		r.s.bytes += n // the allocation itself is charged later
	}
	return r.s.late == nil
}

// put takes a complete value.
func (r *in) put(v Value) {
	if r.s.late != nil {
		return
	}
	r.s.extra(extraElement)
	if len(r.open) == 0 {
		r.result = v
		return
	}
	l := &r.open[len(r.open)-1]
	r.element(l, v)
	if l.missing--; l.missing == 0 {
		r.open = r.open[:len(r.open)-1]
	}
}

func (r *in) element(l *level, v Value) {
	switch l.shape {
	case shapeArray:
		l.next++
		l.into.setAt(r.s, l.next, v)
	case shapeSet:
		l.into.put(r.s, v, trueValue)
	case shapeMap:
		if l.missing%2 == 0 {
			l.key = v
		} else {
			l.into.put(r.s, l.key, v)
		}
	}
}

// put is set for a key that may be nil, which has no place.
func (t *table) put(s *State, key, v Value) {
	if !key.isNil() && (!key.isNumber() || key.float() == key.float()) {
		t.set(s, key, v)
	}
}

// begin opens an aggregate of n elements. It is an element of the one around already; its own elements follow.
func (r *in) begin(shape shape, name Value, n int) {
	if !r.hasRoom(n * valueSize) {
		return
	}
	r.s.extra(extraReply)
	t := r.s.newTable(0, 0)
	if n > shortArray && r.s.memory.reclaims {
		t = &table{id: t.id} // a table of the pool would keep its elements in memory until the script ends
	}
	v := tableValue(t)
	if !name.isNil() {
		outer := r.s.newTable(0, 0)
		outer.set(r.s, name, v)
		v = tableValue(outer)
	}
	if shape == shapeArray && n > 0 {
		t.resize(r.s, arrayFor(n), 0)
	}
	r.put(v)
	if n > 0 {
		r.open = append(r.open, level{into: t, missing: n, shape: shape})
	}
}

// arrayFor is the size that an array has grown to when n elements have been added one after the other.
func arrayFor(n int) int {
	size := 1
	for size < n {
		size *= 2
	}
	return size
}

func (r *in) named(name, v Value) {
	if r.s.late != nil {
		return
	}
	t := r.s.newTable(0, 1)
	t.set(r.s, name, v)
	r.put(tableValue(t))
}

func (r *in) Bulk(b []byte) {
	if r.hasRoom(len(b)) {
		r.put(r.s.bytesValue(b))
	}
}

func (r *in) BulkString(s string) { r.Bulk([]byte(s)) }
func (r *in) Simple(s string)     { r.named(fieldOK, r.text(s)) }
func (r *in) Int(n int64)         { r.put(number(float64(n))) }

// text is a string that the host has made.
func (r *in) text(s string) Value {
	r.s.charge(len(s))
	return r.s.textValue(s)
}

func (r *in) Error(message string) {
	if r.failed = len(r.open) == 0; r.failed {
		r.reason = message
	}
	r.s.extra(2 * extraReply)
	t := r.s.newTable(0, 0)
	t.set(r.s, fieldErr, r.text(message))
	t.set(r.s, fieldUncount, trueValue)
	r.put(tableValue(t))
}

func (r *in) Double(f float64) {
	if r.resp3 {
		r.named(fieldDouble, number(f))
		return
	}
	if math.IsNaN(f) {
		r.BulkString("nan")
		return
	}
	r.s.extra(extraNumber)
	if r.s.measured { // in entries of level 1, scripts got the 17 digits of Redis 7.0
		r.Bulk(reply.AppendDouble(nil, f))
		return
	}
	r.Bulk(appendSpecial(nil, f, 'g', 17))
}

func (r *in) Null() {
	if r.resp3 {
		r.put(Value{})
	} else {
		r.put(falseValue)
	}
}

func (r *in) NullArray() { r.Null() }

func (r *in) Bool(b bool) {
	switch {
	case r.resp3:
		r.put(boolean(b))
	case b:
		r.Int(1)
	default:
		r.Int(0)
	}
}

func (r *in) Array(n int) { r.begin(shapeArray, Value{}, n) }

func (r *in) Map(n int) {
	if r.resp3 {
		r.begin(shapeMap, fieldMap, 2*n)
	} else {
		r.Array(2 * n)
	}
}

func (r *in) Pairs(n int) {
	if r.resp3 {
		r.Array(n)
	} else {
		r.Array(2 * n)
	}
}

func (r *in) Pair() {
	if r.resp3 {
		r.Array(2)
	}
}

func (r *in) Keyed(n int) {
	if r.resp3 {
		r.Map(n)
	} else {
		r.Array(n)
	}
}

func (r *in) Key() {
	if !r.resp3 {
		r.Array(2)
	}
}

func (r *in) Set(n int) {
	if r.resp3 {
		r.begin(shapeSet, fieldSet, n)
	} else {
		r.Array(n)
	}
}

func (r *in) Verbatim(format, s string) {
	if !r.resp3 {
		r.BulkString(s)
		return
	}
	t := r.s.newTable(0, 2)
	t.set(r.s, fieldString, r.text(s))
	t.set(r.s, fieldFormat, r.text(format))
	r.named(fieldVerbatim, tableValue(t))
}

// appendArgument writes a number as an argument of a command, as Redis does from 7.2 on.
func appendArgument(b []byte, f float64) []byte {
	switch {
	case f == 0:
		return append(b, '0') // also -0
	case f-f != 0:
		return appendSpecial(b, f, 'g', 17)
	}
	return reply.AppendDouble(b, f)
}
