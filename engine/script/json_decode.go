package script

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// jsonDecoder reads JSON as cjson does: with its errors, and the numbers that JSON does not have.
type jsonDecoder struct {
	c     call
	o     *jsonOptions
	s     string
	at    int
	depth int
	used  int // places of Lua's stack

	token jsonToken
	value Value
	from  int    // where the token begins
	fault string // of tokenFault
}

type jsonToken int

const (
	jsonObject jsonToken = iota
	jsonObjectEnd
	jsonArray
	jsonArrayEnd
	jsonText
	jsonNumber
	jsonBoolean
	jsonNull
	jsonColon
	jsonComma
	jsonEnd
	jsonFault
)

var jsonTokenNames = [...]string{
	"T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END", "T_STRING", "T_NUMBER", "T_BOOLEAN", "T_NULL", "T_COLON",
	"T_COMMA", "T_END",
}

func jsonDecode(c call, o *jsonOptions) int {
	if c.n != 1 {
		c.badArgument(0, "expected 1 argument")
	}
	d := jsonDecoder{c: c, o: o, used: 1, s: c.textArg(0).str()}
	if len(d.s) >= 2 && (d.s[0] == 0 || d.s[1] == 0) {
		c.fail("JSON parser does not support UTF-16 or UTF-32")
	}
	c.state.work(len(d.s) / 16)
	c.state.extra(len(d.s) / searchedPerExtra)
	d.next()
	v := d.element()
	if d.next(); d.token != jsonEnd {
		d.unexpected("the end")
	}
	return c.give(v)
}

func (d *jsonDecoder) unexpected(expected string) {
	found := d.fault
	if d.token != jsonFault {
		found = jsonTokenNames[d.token]
	}
	d.c.fail("Expected " + expected + " but found " + found + " at character " + strconv.Itoa(d.from+1))
}

func (d *jsonDecoder) byteAt(i int) byte {
	if i < len(d.s) {
		return d.s[i]
	}
	return 0
}

func (d *jsonDecoder) fail(fault string) {
	d.token, d.fault, d.from = jsonFault, fault, d.at
}

// next reads a token. A zero byte ends the text.
func (d *jsonDecoder) next() {
	for c := d.byteAt(d.at); c == ' ' || c == '\t' || c == '\n' || c == '\r'; c = d.byteAt(d.at) {
		d.at++
	}
	d.from = d.at
	c := d.byteAt(d.at)
	if i := strings.IndexByte("{}[]:,", c); c != 0 && i >= 0 {
		d.token = [...]jsonToken{jsonObject, jsonObjectEnd, jsonArray, jsonArrayEnd, jsonColon, jsonComma}[i]
		d.at++
		return
	}
	rest := d.s[min(d.at, len(d.s)):]
	switch {
	case c == 0:
		d.token = jsonEnd
	case c == '"':
		d.string()
	case c == '-' || isDigit(c):
		if !d.o.decodeInvalid && isInvalidJSON(rest) {
			d.fail("invalid number")
			return
		}
		d.number(rest)
	case strings.HasPrefix(rest, "true"):
		d.token, d.value = jsonBoolean, trueValue
		d.at += 4
	case strings.HasPrefix(rest, "false"):
		d.token, d.value = jsonBoolean, falseValue
		d.at += 5
	case strings.HasPrefix(rest, "null"):
		d.token, d.value = jsonNull, nullValue
		d.at += 4
	case d.o.decodeInvalid && strings.IndexByte("iInN+", c) >= 0 && isInvalidJSON(rest):
		d.number(rest)
	default:
		d.fail("invalid token")
	}
}

// isInvalidJSON says whether a number is one that C has and JSON has not: hexadecimal, with a zero in front, or none.
func isInvalidJSON(s string) bool {
	if strings.HasPrefix(s, "+") {
		return true
	}
	s = strings.TrimPrefix(s, "-")
	if strings.HasPrefix(s, "0") {
		return len(s) > 1 && (s[1]|0x20 == 'x' || isDigit(s[1]))
	}
	return len(s) >= 3 && (strings.EqualFold(s[:3], "inf") || strings.EqualFold(s[:3], "nan"))
}

func (d *jsonDecoder) number(rest string) {
	n := numberPrefix(rest)
	if n == 0 {
		d.fail("invalid number")
		return
	}
	f, _ := parseNumber(rest[:n])
	d.token, d.value = jsonNumber, number(f)
	d.at += n
}

// numberPrefix is how many bytes C's strtod takes from the start of s.
func numberPrefix(s string) int {
	i := 0
	if s != "" && (s[0] == '-' || s[0] == '+') {
		i++
	}
	for _, word := range []string{"infinity", "inf", "nan"} {
		if len(s) >= i+len(word) && strings.EqualFold(s[i:i+len(word)], word) {
			return i + len(word)
		}
	}
	isPart, exponent := isDigit, byte('e')
	if i+2 < len(s) && s[i] == '0' && s[i+1]|0x20 == 'x' &&
		(isHexDigit(s[i+2]) || s[i+2] == '.' && i+3 < len(s) && isHexDigit(s[i+3])) {
		i += 2
		isPart, exponent = isHexDigit, 'p'
	}
	digits, point := 0, false
	for ; i < len(s) && (isPart(s[i]) || s[i] == '.' && !point); i++ {
		if s[i] == '.' {
			point = true
		} else {
			digits++
		}
	}
	if digits == 0 {
		return 0
	}
	if i < len(s) && s[i]|0x20 == exponent {
		end := i + 1
		if end < len(s) && (s[end] == '-' || s[end] == '+') {
			end++
		}
		if end < len(s) && isDigit(s[end]) {
			for i = end; i < len(s) && isDigit(s[i]); i++ {
			}
		}
	}
	return i
}

func (d *jsonDecoder) string() {
	d.at++
	var b []byte
	start := d.at
	for {
		switch c := d.byteAt(d.at); c {
		case 0:
			d.fail("unexpected end of string")
			return
		case '"':
			d.token = jsonText
			if b == nil {
				d.value = d.c.state.substring(d.s[start:d.at])
			} else {
				d.c.state.charge(len(b) + d.at - start)
				d.value = alias(append(b, d.s[start:d.at]...))
			}
			d.at++
			return
		case '\\':
			b = append(b, d.s[start:d.at]...)
			if b = d.escape(b); b == nil {
				return
			}
			start = d.at
		default:
			d.at++
		}
	}
}

// escape appends what an escape stands for, or returns nil with a fault as the token.
func (d *jsonDecoder) escape(b []byte) []byte {
	d.c.state.charge(4)
	c := d.byteAt(d.at + 1)
	switch i := strings.IndexByte(`"\/bfnrt`, c); {
	case c == 'u':
		char, size := d.unicode()
		if size == 0 {
			d.fail("invalid unicode escape code")
			return nil
		}
		d.at += size
		return utf8.AppendRune(b, char)
	case c == 0 || i < 0:
		d.fail("invalid escape code")
		return nil
	default:
		d.at += 2
		return append(b, "\"\\/\b\f\n\r\t"[i])
	}
}

func (d *jsonDecoder) fourHex(at int) (rune, bool) {
	if at+4 > len(d.s) {
		return 0, false
	}
	for _, c := range []byte(d.s[at : at+4]) {
		if !isHexDigit(c) {
			return 0, false
		}
	}
	n, err := strconv.ParseUint(d.s[at:at+4], 16, 32)
	return rune(n), err == nil
}

// unicode reads \u1234, or two of them for a character beyond 16 bits. The size is 0 when it is none.
func (d *jsonDecoder) unicode() (char rune, size int) {
	high, ok := d.fourHex(d.at + 2)
	if !ok {
		return 0, 0
	}
	if high&0xf800 != 0xd800 {
		return high, 6
	}
	low, ok := d.fourHex(d.at + 8)
	if high&0x400 != 0 || !ok || d.s[d.at+6:d.at+8] != `\u` || low&0xfc00 != 0xdc00 {
		return 0, 0
	}
	return 0x10000 + (high&0x3ff)<<10 + low&0x3ff, 12
}

// element is the value that begins with the current token.
func (d *jsonDecoder) element() Value {
	d.c.state.work(1)
	d.c.state.extra(1)
	switch d.token {
	case jsonText:
		d.c.state.charge(d.value.len())
		return d.value
	case jsonNumber, jsonBoolean, jsonNull:
		return d.value
	case jsonObject:
		return d.object()
	case jsonArray:
		return d.array()
	}
	d.unexpected("value")
	return Value{}
}

// enter goes a level deeper, for which redis-server takes so many places of Lua's stack.
func (d *jsonDecoder) enter(places int) {
	if d.depth++; d.depth > d.o.decodeDepth || d.used+places+1 > maxUnpacked {
		d.c.fail("Found too many nested data structures (" + strconv.Itoa(d.depth) + ") at character " + strconv.Itoa(d.at))
	}
	d.used += places
	d.c.state.work(2)
}

func (d *jsonDecoder) object() Value {
	d.enter(2)
	t := d.c.state.newTable(0, 0)
	d.next()
	for first := true; d.token != jsonObjectEnd || !first; first = false {
		if d.token != jsonText {
			d.unexpected("object key string")
		}
		key := d.value
		if d.next(); d.token != jsonColon {
			d.unexpected("colon")
		}
		d.next()
		t.set(d.c.state, key, d.element())
		if d.next(); d.token == jsonObjectEnd {
			break
		}
		if d.token != jsonComma {
			d.unexpected("comma or object end")
		}
		d.next()
	}
	d.depth--
	d.used -= 2
	return tableValue(t)
}

func (d *jsonDecoder) array() Value {
	d.enter(1)
	t := d.c.state.newTable(0, 0)
	d.next()
	for i := 1; d.token != jsonArrayEnd || i > 1; i++ {
		t.setAt(d.c.state, i, d.element())
		if d.next(); d.token == jsonArrayEnd {
			break
		}
		if d.token != jsonComma {
			d.unexpected("comma or array end")
		}
		d.next()
	}
	d.depth--
	d.used--
	return tableValue(t)
}
