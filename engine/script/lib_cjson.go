package script

import (
	"math"
	"strconv"
)

// jsonOptions are what a script can set with the functions of cjson. They last until the script ends.
type jsonOptions struct {
	sparseConvert bool // an array that is mostly holes becomes an object
	sparseRatio   int
	sparseSafe    int
	encodeDepth   int
	decodeDepth   int
	encodeInvalid int // what is not a finite number: 0 is an error, 1 is written, 2 is null
	decodeInvalid bool
	keepBuffer    bool
	precision     int
}

var defaultJSON = jsonOptions{
	sparseRatio: 2, sparseSafe: 10, encodeDepth: 1000, decodeDepth: 1000, decodeInvalid: true, keepBuffer: true, precision: 14,
}

// openJSON makes a cjson table. Each has options of its own.
func (s *State) openJSON(o *jsonOptions) *table {
	t := s.newTable(0, 0)
	s.install(t, library{
		{"encode", building(func(c call) int { return jsonEncode(c, o) })},
		{"decode", building(func(c call) int { return jsonDecode(c, o) })},
		{"encode_sparse_array", o.setSparse},
		{"encode_max_depth", func(c call) int { return c.setInt(&o.encodeDepth, 0, 1, math.MaxInt32) }},
		{"decode_max_depth", func(c call) int { return c.setInt(&o.decodeDepth, 0, 1, math.MaxInt32) }},
		{"encode_number_precision", func(c call) int { return c.setInt(&o.precision, 0, 1, 14) }},
		{"encode_keep_buffer", func(c call) int { return c.setSwitch(&o.keepBuffer) }},
		{"encode_invalid_numbers", o.setEncodeInvalid},
		{"decode_invalid_numbers", func(c call) int { return c.setSwitch(&o.decodeInvalid) }},
		{"new", func(c call) int {
			own := defaultJSON
			c.state.work(threadSteps)
			return c.give(tableValue(c.state.openJSON(&own)))
		}},
	})
	t.set(s, nameValue("null"), nullValue)
	t.set(s, nameValue("_NAME"), constant("cjson"))
	t.set(s, nameValue("_VERSION"), constant("2.1.0"))
	return t
}

// most ends when a function has been given more arguments than it takes.
func (c call) most(n int) {
	if c.n > n {
		c.badArgument(n, "found too many arguments")
	}
}

func (c call) integerSetting(o *int, i, least, most int) {
	if c.arg(i).isNil() {
		return
	}
	n := c.intArg(i)
	if n < least || n > most {
		c.badArgument(0, "expected integer between "+strconv.Itoa(least)+" and "+strconv.Itoa(most))
	}
	*o = n
}

func (c call) setInt(o *int, i, least, most int) int {
	c.most(1)
	c.integerSetting(o, i, least, most)
	return c.give(integer(*o))
}

func (c call) switchSetting(o *bool, i int) {
	switch v := c.arg(i); v.kind() {
	case kindNil:
	case kindTrue, kindFalse:
		*o = v.kind() == kindTrue
	default:
		*o = c.optionArg(i, "", []string{"off", "on"}) == "on"
	}
}

func (c call) setSwitch(o *bool) int {
	c.most(1)
	c.switchSetting(o, 0)
	return c.give(boolean(*o))
}

func (o *jsonOptions) setSparse(c call) int {
	c.most(3)
	c.switchSetting(&o.sparseConvert, 0)
	c.integerSetting(&o.sparseRatio, 1, 0, math.MaxInt32)
	c.integerSetting(&o.sparseSafe, 2, 0, math.MaxInt32)
	return c.giveAll([]Value{boolean(o.sparseConvert), integer(o.sparseRatio), integer(o.sparseSafe)})
}

func (o *jsonOptions) setEncodeInvalid(c call) int {
	c.most(1)
	names := []string{"off", "on", "null"}
	switch v := c.arg(0); v.kind() {
	case kindNil:
	case kindTrue, kindFalse:
		o.encodeInvalid = int(v.kind() - kindFalse)
	default:
		chosen := c.optionArg(0, "", names)
		for i, name := range names {
			if name == chosen {
				o.encodeInvalid = i
			}
		}
	}
	if o.encodeInvalid == 2 {
		return c.give(text(names[2]))
	}
	return c.give(boolean(o.encodeInvalid == 1))
}

type jsonEncoder struct {
	c call
	o *jsonOptions
	b []byte
}

func jsonEncode(c call, o *jsonOptions) int {
	if c.n != 1 {
		c.badArgument(0, "expected 1 argument")
	}
	e := jsonEncoder{c: c, o: o, b: c.state.buffer[:0]}
	e.value(c.arg(0), 0, 1)
	return c.giveBuilt(e.b)
}

func (e *jsonEncoder) refuse(v Value, reason string) {
	e.c.fail("Cannot serialise " + v.typeName() + ": " + reason)
}

// value writes one. Used is how many places of Lua's stack redis-server has taken by now.
func (e *jsonEncoder) value(v Value, depth, used int) {
	e.c.makes(8)
	e.c.state.work(1)
	switch v.kind() {
	case kindString:
		e.string(v.str())
	case kindNumber:
		e.number(v)
	case kindTrue:
		e.b = append(e.b, "true"...)
	case kindFalse:
		e.b = append(e.b, "false"...)
	case kindNil, kindUserdata:
		e.b = append(e.b, "null"...)
	case kindTable:
		if depth++; depth > e.o.encodeDepth || used+3 > maxUnpacked {
			e.c.fail("Cannot serialise, excessive nesting (" + strconv.Itoa(depth) + ")")
		}
		if n := e.arrayLength(v); n > 0 {
			e.array(v.table(), n, depth, used)
		} else {
			e.object(v.table(), depth, used)
		}
	default:
		e.refuse(v, "type not supported")
	}
}

func (e *jsonEncoder) number(v Value) {
	f := v.float()
	if f-f != 0 {
		switch e.o.encodeInvalid {
		case 0:
			e.refuse(v, "must not be NaN or Inf")
		case 2:
			e.b = append(e.b, "null"...)
			return
		}
		if f != f {
			e.b = append(e.b, "nan"...)
			return
		}
	}
	e.c.state.extraText(f)
	e.b = appendSpecial(e.b, f, 'g', e.o.precision)
}

const hexDigits = "0123456789abcdef"

// plainInJSON are the bytes that a JSON string has as they are.
var plainInJSON = func() (plain [256]bool) {
	for c := range plain {
		plain[c] = c >= ' ' && c != 127 && c != '"' && c != '\\' && c != '/'
	}
	return plain
}()

func (e *jsonEncoder) string(s string) {
	e.c.makes(len(s))
	e.c.state.work(len(s) / 32)
	e.b = append(e.b, '"')
	from, escapes := 0, 0
	for i := range len(s) {
		if !plainInJSON[s[i]] {
			e.b = append(e.b, s[from:i]...)
			e.escape(s[i])
			from = i + 1
			escapes++
		}
	}
	e.b = append(append(e.b, s[from:]...), '"')
	e.c.state.work(escapes / 8)
	e.c.state.extra(escapes / escapesPerExtra)
}

func (e *jsonEncoder) escape(c byte) {
	switch c {
	case '"', '\\', '/':
		e.b = append(e.b, '\\', c)
	case '\b':
		e.b = append(e.b, `\b`...)
	case '\t':
		e.b = append(e.b, `\t`...)
	case '\n':
		e.b = append(e.b, `\n`...)
	case '\f':
		e.b = append(e.b, `\f`...)
	case '\r':
		e.b = append(e.b, `\r`...)
	default:
		e.c.state.charge(len(`\u0000`) - 1)
		e.b = append(e.b, '\\', 'u', '0', '0', hexDigits[c>>4], hexDigits[c&15])
	}
}

// arrayLength is the largest key if all are positive integers, else -1. It is a C int: a key that does not fit makes it
// negative, until a later one does fit.
func (e *jsonEncoder) arrayLength(v Value) int {
	t := v.table()
	e.c.state.work((len(t.array) + len(t.nodes)) / 16)
	items, last := 0, 0
	for k, _, _ := t.next(e.c.state, Value{}); !k.isNil(); k, _, _ = t.next(e.c.state, k) {
		if !k.isNumber() || k.float() < 1 || k.float() != math.Floor(k.float()) {
			return -1
		}
		items++
		if k.float() > float64(last) {
			last = truncated32(k.float())
		}
	}
	if e.o.sparseRatio > 0 && last > items*e.o.sparseRatio && last > e.o.sparseSafe {
		if !e.o.sparseConvert {
			e.refuse(v, "excessively sparse array")
		}
		return -1
	}
	return last
}

func (e *jsonEncoder) array(t *table, n, depth, used int) {
	e.b = append(e.b, '[')
	for i := range n {
		if i > 0 {
			e.b = append(e.b, ',')
		}
		e.value(t.at(e.c.state, i+1), depth, used+1)
	}
	e.b = append(e.b, ']')
}

func (e *jsonEncoder) object(t *table, depth, used int) {
	e.b = append(e.b, '{')
	first := true
	for k, v, _ := t.next(e.c.state, Value{}); !k.isNil(); k, v, _ = t.next(e.c.state, k) {
		if !first {
			e.b = append(e.b, ',')
		}
		first = false
		e.c.state.extra(extraIndex)
		switch {
		case k.isNumber():
			e.b = append(e.b, '"')
			e.number(k)
			e.b = append(e.b, '"')
		case k.isString():
			e.string(k.str())
		default:
			e.refuse(k, "table key must be a number or string")
		}
		e.b = append(e.b, ':')
		e.value(v, depth, used+2)
	}
	e.b = append(e.b, '}')
}
