package script

import (
	"math"
	"strconv"
)

// jsonOptions holds the settings that a script can change through cjson. They last until the script ends.
type jsonOptions struct {
	sparseConvert bool // encode an excessively sparse array as an object
	sparseRatio   int
	sparseSafe    int
	encodeDepth   int
	decodeDepth   int
	encodeInvalid int // for NaN and infinities: 0 fails, 1 writes them, 2 writes null
	decodeInvalid bool
	keepBuffer    bool
	precision     int
}

var defaultJSON = jsonOptions{
	sparseRatio: 2, sparseSafe: 10, encodeDepth: 1000, decodeDepth: 1000, decodeInvalid: true, keepBuffer: true, precision: 14,
}

// openJSON creates a cjson table whose functions use and modify the options o.
func (s *State) openJSON(o *jsonOptions) *table {
	t := s.newTable(0, 0)
	s.install(t, library{
		{"encode", building(func(c call) int { return jsonEncode(c, o) })},
		{"decode", building(func(c call) int { return jsonDecode(c, o) })},
		{"encode_sparse_array", o.setSparse},
		{"encode_max_depth", func(c call) int { return c.setInt(&o.encodeDepth, 0, 1, math.MaxInt32) }},
		{"decode_max_depth", func(c call) int { return c.setInt(&o.decodeDepth, 0, 1, math.MaxInt32) }},
		{"encode_number_precision", func(c call) int { return c.setInt(&o.precision, 0, 1, 14) }},
		{"encode_keep_buffer", func(c call) int { return c.setBool(&o.keepBuffer) }},
		{"encode_invalid_numbers", o.setEncodeInvalid},
		{"decode_invalid_numbers", func(c call) int { return c.setBool(&o.decodeInvalid) }},
		{"new", func(c call) int {
			own := defaultJSON
			c.state.spendSteps(threadSteps)
			return c.returnOne(tableValue(c.state.openJSON(&own)))
		}},
	})
	t.set(s, nameValue("null"), nullValue)
	t.set(s, nameValue("_NAME"), constant("cjson"))
	t.set(s, nameValue("_VERSION"), constant("2.1.0"))
	return t
}

// checkMaxArgs raises an error if the function received more than n arguments.
func (c call) checkMaxArgs(n int) {
	if c.n > n {
		c.badArgument(n, "found too many arguments")
	}
}

// integerSetting stores argument i in *o unless it is nil. The argument must be between low and high.
func (c call) integerSetting(o *int, i, low, high int) {
	if c.arg(i).isNil() {
		return
	}
	n := c.intArg(i)
	if n < low || n > high {
		c.badArgument(0, "expected integer between "+strconv.Itoa(low)+" and "+strconv.Itoa(high))
	}
	*o = n
}

// setInt implements a cjson function that optionally sets an integer option and returns its value to the script.
func (c call) setInt(o *int, i, low, high int) int {
	c.checkMaxArgs(1)
	c.integerSetting(o, i, low, high)
	return c.returnOne(integer(*o))
}

// boolSetting stores argument i in *o unless it is nil. The argument must be a boolean, "on" or "off".
func (c call) boolSetting(o *bool, i int) {
	switch v := c.arg(i); v.kind() {
	case kindNil:
	case kindTrue, kindFalse:
		*o = v.kind() == kindTrue
	default:
		*o = c.optionArg(i, "", []string{"off", "on"}) == "on"
	}
}

// setBool implements a cjson function that optionally sets a boolean option and returns its value to the script.
func (c call) setBool(o *bool) int {
	c.checkMaxArgs(1)
	c.boolSetting(o, 0)
	return c.returnOne(boolean(*o))
}

// setSparse implements cjson.encode_sparse_array.
func (o *jsonOptions) setSparse(c call) int {
	c.checkMaxArgs(3)
	c.boolSetting(&o.sparseConvert, 0)
	c.integerSetting(&o.sparseRatio, 1, 0, math.MaxInt32)
	c.integerSetting(&o.sparseSafe, 2, 0, math.MaxInt32)
	return c.returnAll([]Value{boolean(o.sparseConvert), integer(o.sparseRatio), integer(o.sparseSafe)})
}

// setEncodeInvalid implements cjson.encode_invalid_numbers.
func (o *jsonOptions) setEncodeInvalid(c call) int {
	c.checkMaxArgs(1)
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
		return c.returnOne(text(names[2]))
	}
	return c.returnOne(boolean(o.encodeInvalid == 1))
}

type jsonEncoder struct {
	c call
	o *jsonOptions
	b []byte
}

// jsonEncode implements cjson.encode.
func jsonEncode(c call, o *jsonOptions) int {
	if c.n != 1 {
		c.badArgument(0, "expected 1 argument")
	}
	e := jsonEncoder{c: c, o: o, b: c.state.buffer[:0]}
	e.value(c.arg(0), 0, 1)
	return c.returnBuffer(e.b)
}

// fail raises the error for a value that cannot be encoded.
func (e *jsonEncoder) fail(v Value, reason string) {
	e.c.fail("Cannot serialise " + v.typeName() + ": " + reason)
}

// value appends the encoding of v. used is the number of Lua stack slots that redis-server would be using.
func (e *jsonEncoder) value(v Value, depth, used int) {
	e.c.chargeString(8)
	e.c.state.spendSteps(1)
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
		if depth++; depth > e.o.encodeDepth || used+3 > maxNativeStack {
			e.c.fail("Cannot serialise, excessive nesting (" + strconv.Itoa(depth) + ")")
		}
		if n := e.arrayLength(v); n > 0 {
			e.array(v.table(), n, depth, used)
		} else {
			e.object(v.table(), depth, used)
		}
	default:
		e.fail(v, "type not supported")
	}
}

func (e *jsonEncoder) number(v Value) {
	f := v.float()
	if f-f != 0 {
		switch e.o.encodeInvalid {
		case 0:
			e.fail(v, "must not be NaN or Inf")
		case 2:
			e.b = append(e.b, "null"...)
			return
		}
		if f != f {
			e.b = append(e.b, "nan"...)
			return
		}
	}
	e.c.state.spendNumberFormat(f)
	e.b = appendFloat(e.b, f, 'g', e.o.precision)
}

const hexDigits = "0123456789abcdef"

// plainInJSON marks the bytes that need no escaping in a JSON string.
var plainInJSON = func() (plain [256]bool) {
	for c := range plain {
		plain[c] = c >= ' ' && c != 127 && c != '"' && c != '\\' && c != '/'
	}
	return plain
}()

func (e *jsonEncoder) string(s string) {
	e.c.chargeString(len(s))
	e.c.state.spendSteps(len(s) / 32)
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
	e.c.state.spendSteps(escapes / 8)
	e.c.state.spendExtra(escapes / escapesPerExtra)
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

// arrayLength returns the table's largest key, or -1 if the table must be encoded as an object: it has a key that is
// not a positive integer, or is too sparse. The latter is an error without sparseConvert. As in cjson, the maximum is a
// C int: a key that overflows makes it negative until a later key fits.
func (e *jsonEncoder) arrayLength(v Value) int {
	t := v.table()
	e.c.state.spendSteps((len(t.array) + len(t.nodes)) / 16)
	items, last := 0, 0
	for k, _, _ := t.next(e.c.state, Value{}); !k.isNil(); k, _, _ = t.next(e.c.state, k) {
		if !k.isNumber() || k.float() < 1 || k.float() != math.Floor(k.float()) {
			return -1
		}
		items++
		if k.float() > float64(last) {
			last = toInt32(k.float())
		}
	}
	if e.o.sparseRatio > 0 && last > items*e.o.sparseRatio && last > e.o.sparseSafe {
		if !e.o.sparseConvert {
			e.fail(v, "excessively sparse array")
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
		e.c.state.spendExtra(extraIndex)
		switch {
		case k.isNumber():
			e.b = append(e.b, '"')
			e.number(k)
			e.b = append(e.b, '"')
		case k.isString():
			e.string(k.str())
		default:
			e.fail(k, "table key must be a number or string")
		}
		e.b = append(e.b, ':')
		e.value(v, depth, used+2)
	}
	e.b = append(e.b, '}')
}
