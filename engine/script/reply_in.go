package script

import (
	"math"

	"github.com/larder-db/larder/engine/reply"
)

// replyBuilder is a reply.Writer that converts the reply to redis.call into a Lua value.
type replyBuilder struct {
	s         *State
	resp3     bool
	result    Value
	failed    bool // the reply is an error
	errorText string
	open      []aggregate
}

// aggregate is an array, a map or a set that is not yet complete.
type aggregate struct {
	table     *table
	remaining int // elements still expected; a map's keys and values count separately
	next      int // number of array elements stored so far
	shape     shape
	key       Value
}

type shape uint8

const (
	shapeArray shape = iota
	shapeMap
	shapeSet
)

func (r *replyBuilder) reset(resp3 bool) {
	r.resp3, r.result, r.failed, r.errorText = resp3, Value{}, false, ""
	r.open = r.open[:0]
}

// hasRoom reports whether the script may allocate n more bytes. If not, it aborts the script, or after Hold returns
// false and defers the abort.
func (r *replyBuilder) hasRoom(n int) bool {
	if n > r.s.bytes {
		r.s.charge(n)
		r.s.bytes += n // the allocation itself is charged later
	}
	return r.s.deferredErr == nil
}

// put adds v to the innermost open aggregate, or makes it the result if none is open.
func (r *replyBuilder) put(v Value) {
	if r.s.deferredErr != nil {
		return
	}
	r.s.spendExtra(extraElement)
	if len(r.open) == 0 {
		r.result = v
		return
	}
	l := &r.open[len(r.open)-1]
	r.element(l, v)
	if l.remaining--; l.remaining == 0 {
		r.open = r.open[:len(r.open)-1]
	}
}

// element stores v as the next element of l.
func (r *replyBuilder) element(l *aggregate, v Value) {
	switch l.shape {
	case shapeArray:
		l.next++
		l.table.setAt(r.s, l.next, v)
	case shapeSet:
		l.table.setIfValidKey(r.s, v, trueValue)
	case shapeMap:
		if l.remaining%2 == 0 {
			l.key = v
		} else {
			l.table.setIfValidKey(r.s, l.key, v)
		}
	}
}

// setIfValidKey is like set, but ignores a nil or NaN key.
func (t *table) setIfValidKey(s *State, key, v Value) {
	if !key.isNil() && (!key.isNumber() || key.float() == key.float()) {
		t.set(s, key, v)
	}
}

// begin opens an aggregate of n elements, wrapped in {name = ...} unless name is nil. The aggregate is added to its
// parent immediately, and the next n values fill it.
func (r *replyBuilder) begin(shape shape, name Value, n int) {
	if !r.hasRoom(n * valueSize) {
		return
	}
	r.s.spendExtra(extraReply)
	t := r.s.newTable(0, 0)
	if n > shortArray && r.s.memory.reclaims {
		t = &table{id: t.id} // a pooled table would keep its elements in memory until the script ends
	}
	v := tableValue(t)
	if !name.isNil() {
		outer := r.s.newTable(0, 0)
		outer.set(r.s, name, v)
		v = tableValue(outer)
	}
	if shape == shapeArray && n > 0 {
		t.resize(r.s, grownArraySize(n), 0)
	}
	r.put(v)
	if n > 0 {
		r.open = append(r.open, aggregate{table: t, remaining: n, shape: shape})
	}
}

// grownArraySize returns the size of a table's array part after n elements have been appended one by one.
func grownArraySize(n int) int {
	size := 1
	for size < n {
		size *= 2
	}
	return size
}

// putWrapped puts the table {name = v}.
func (r *replyBuilder) putWrapped(name, v Value) {
	if r.s.deferredErr != nil {
		return
	}
	t := r.s.newTable(0, 1)
	t.set(r.s, name, v)
	r.put(tableValue(t))
}

func (r *replyBuilder) Bulk(b []byte) {
	if r.hasRoom(len(b)) {
		r.put(r.s.bytesValue(b))
	}
}

func (r *replyBuilder) BulkString(s string) { r.Bulk([]byte(s)) }
func (r *replyBuilder) Simple(s string)     { r.putWrapped(fieldOK, r.text(s)) }
func (r *replyBuilder) Int(n int64)         { r.put(number(float64(n))) }

// text charges for a string from the host and returns it as a Value.
func (r *replyBuilder) text(s string) Value {
	r.s.charge(len(s))
	return r.s.stringValue(s)
}

func (r *replyBuilder) Error(message string) {
	if r.failed = len(r.open) == 0; r.failed {
		r.errorText = message
	}
	r.s.spendExtra(2 * extraReply)
	t := r.s.newTable(0, 0)
	t.set(r.s, fieldErr, r.text(message))
	t.set(r.s, fieldIgnoreStats, trueValue)
	r.put(tableValue(t))
}

func (r *replyBuilder) Double(f float64) {
	if r.resp3 {
		r.putWrapped(fieldDouble, number(f))
		return
	}
	if math.IsNaN(f) {
		r.BulkString("nan")
		return
	}
	r.s.spendExtra(extraNumber)
	if r.s.measured { // in entries of feature level 1, scripts got Redis 7.0's 17 digits
		r.Bulk(reply.AppendDouble(nil, f))
		return
	}
	r.Bulk(appendFloat(nil, f, 'g', 17))
}

func (r *replyBuilder) Null() {
	if r.resp3 {
		r.put(Value{})
	} else {
		r.put(falseValue)
	}
}

func (r *replyBuilder) NullArray() { r.Null() }

func (r *replyBuilder) Bool(b bool) {
	switch {
	case r.resp3:
		r.put(boolean(b))
	case b:
		r.Int(1)
	default:
		r.Int(0)
	}
}

func (r *replyBuilder) Array(n int) { r.begin(shapeArray, Value{}, n) }

func (r *replyBuilder) Map(n int) {
	if r.resp3 {
		r.begin(shapeMap, fieldMap, 2*n)
	} else {
		r.Array(2 * n)
	}
}

func (r *replyBuilder) Pairs(n int) {
	if r.resp3 {
		r.Array(n)
	} else {
		r.Array(2 * n)
	}
}

func (r *replyBuilder) Pair() {
	if r.resp3 {
		r.Array(2)
	}
}

func (r *replyBuilder) Keyed(n int) {
	if r.resp3 {
		r.Map(n)
	} else {
		r.Array(n)
	}
}

func (r *replyBuilder) Key() {
	if !r.resp3 {
		r.Array(2)
	}
}

func (r *replyBuilder) Set(n int) {
	if r.resp3 {
		r.begin(shapeSet, fieldSet, n)
	} else {
		r.Array(n)
	}
}

func (r *replyBuilder) Verbatim(format, s string) {
	if !r.resp3 {
		r.BulkString(s)
		return
	}
	t := r.s.newTable(0, 2)
	t.set(r.s, fieldString, r.text(s))
	t.set(r.s, fieldFormat, r.text(format))
	r.putWrapped(fieldVerbatim, tableValue(t))
}

// appendArgument formats a number as a command argument, as Redis 7.2 and later do.
func appendArgument(b []byte, f float64) []byte {
	switch {
	case f == 0:
		return append(b, '0') // also -0
	case f-f != 0:
		return appendFloat(b, f, 'g', 17)
	}
	return reply.AppendDouble(b, f)
}
