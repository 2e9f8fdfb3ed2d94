package script

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// jsonDecoder parses JSON as cjson does, with the same error messages and the same nonstandard numbers.
type jsonDecoder struct {
	c         call
	o         *jsonOptions
	s         string
	pos       int
	depth     int
	stackUsed int // Lua stack slots that redis-server would be using

	token      jsonToken
	value      Value
	tokenStart int    // offset of the current token
	errorText  string // set if the token is jsonError
}

type jsonToken int

const (
	jsonObject jsonToken = iota
	jsonObjectEnd
	jsonArray
	jsonArrayEnd
	jsonString
	jsonNumber
	jsonBoolean
	jsonNull
	jsonColon
	jsonComma
	jsonEnd
	jsonError
)

var jsonTokenNames = [...]string{
	"T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END", "T_STRING", "T_NUMBER", "T_BOOLEAN", "T_NULL", "T_COLON",
	"T_COMMA", "T_END",
}

// jsonDecode implements cjson.decode.
func jsonDecode(c call, o *jsonOptions) int {
	if c.n != 1 {
		c.badArgument(0, "expected 1 argument")
	}
	d := jsonDecoder{c: c, o: o, stackUsed: 1, s: c.stringArg(0).str()}
	if len(d.s) >= 2 && (d.s[0] == 0 || d.s[1] == 0) {
		c.fail("JSON parser does not support UTF-16 or UTF-32")
	}
	c.state.spendSteps(len(d.s) / 16)
	c.state.spendExtra(len(d.s) / searchedPerExtra)
	d.next()
	v := d.element()
	if d.next(); d.token != jsonEnd {
		d.unexpected("the end")
	}
	return c.returnOne(v)
}

// unexpected raises an error that names the expected and the current token.
func (d *jsonDecoder) unexpected(expected string) {
	found := d.errorText
	if d.token != jsonError {
		found = jsonTokenNames[d.token]
	}
	d.c.fail("Expected " + expected + " but found " + found + " at character " + strconv.Itoa(d.tokenStart+1))
}

// byteAt returns the input byte at offset i, or 0 past the end.
func (d *jsonDecoder) byteAt(i int) byte {
	if i < len(d.s) {
		return d.s[i]
	}
	return 0
}

// fail makes the current token an error token. It does not raise the error.
func (d *jsonDecoder) fail(message string) {
	d.token, d.errorText, d.tokenStart = jsonError, message, d.pos
}

// next reads the next token. A zero byte ends the input.
func (d *jsonDecoder) next() {
	for c := d.byteAt(d.pos); c == ' ' || c == '\t' || c == '\n' || c == '\r'; c = d.byteAt(d.pos) {
		d.pos++
	}
	d.tokenStart = d.pos
	c := d.byteAt(d.pos)
	if i := strings.IndexByte("{}[]:,", c); c != 0 && i >= 0 {
		d.token = [...]jsonToken{jsonObject, jsonObjectEnd, jsonArray, jsonArrayEnd, jsonColon, jsonComma}[i]
		d.pos++
		return
	}
	rest := d.s[min(d.pos, len(d.s)):]
	switch {
	case c == 0:
		d.token = jsonEnd
	case c == '"':
		d.string()
	case c == '-' || isDigit(c):
		if !d.o.decodeInvalid && isNonstandardNumber(rest) {
			d.fail("invalid number")
			return
		}
		d.number(rest)
	case strings.HasPrefix(rest, "true"):
		d.token, d.value = jsonBoolean, trueValue
		d.pos += 4
	case strings.HasPrefix(rest, "false"):
		d.token, d.value = jsonBoolean, falseValue
		d.pos += 5
	case strings.HasPrefix(rest, "null"):
		d.token, d.value = jsonNull, nullValue
		d.pos += 4
	case d.o.decodeInvalid && strings.IndexByte("iInN+", c) >= 0 && isNonstandardNumber(rest):
		d.number(rest)
	default:
		d.fail("invalid token")
	}
}

// isNonstandardNumber reports whether s starts with a number that C accepts and JSON does not: one with a plus sign or
// a leading zero, a hexadecimal number, infinity or NaN.
func isNonstandardNumber(s string) bool {
	if strings.HasPrefix(s, "+") {
		return true
	}
	s = strings.TrimPrefix(s, "-")
	if strings.HasPrefix(s, "0") {
		return len(s) > 1 && (s[1]|0x20 == 'x' || isDigit(s[1]))
	}
	return len(s) >= 3 && (strings.EqualFold(s[:3], "inf") || strings.EqualFold(s[:3], "nan"))
}

// number reads a number token from rest, the unread input.
func (d *jsonDecoder) number(rest string) {
	n := numberPrefix(rest)
	if n == 0 {
		d.fail("invalid number")
		return
	}
	f, _ := parseNumber(rest[:n])
	d.token, d.value = jsonNumber, number(f)
	d.pos += n
}

// numberPrefix returns the number of bytes at the start of s that C's strtod would consume.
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

// string reads a string token, starting at its opening quote.
func (d *jsonDecoder) string() {
	d.pos++
	var b []byte
	start := d.pos
	for {
		switch c := d.byteAt(d.pos); c {
		case 0:
			d.fail("unexpected end of string")
			return
		case '"':
			d.token = jsonString
			if b == nil {
				d.value = d.c.state.substring(d.s[start:d.pos])
			} else {
				d.c.state.charge(len(b) + d.pos - start)
				d.value = alias(append(b, d.s[start:d.pos]...))
			}
			d.pos++
			return
		case '\\':
			b = append(b, d.s[start:d.pos]...)
			if b = d.escape(b); b == nil {
				return
			}
			start = d.pos
		default:
			d.pos++
		}
	}
}

// escape decodes an escape sequence and appends it to b. For an invalid one it sets an error token and returns nil.
func (d *jsonDecoder) escape(b []byte) []byte {
	d.c.state.charge(4)
	c := d.byteAt(d.pos + 1)
	switch i := strings.IndexByte(`"\/bfnrt`, c); {
	case c == 'u':
		char, size := d.unicode()
		if size == 0 {
			d.fail("invalid unicode escape code")
			return nil
		}
		d.pos += size
		return utf8.AppendRune(b, char)
	case c == 0 || i < 0:
		d.fail("invalid escape code")
		return nil
	default:
		d.pos += 2
		return append(b, "\"\\/\b\f\n\r\t"[i])
	}
}

// fourHex parses four hexadecimal digits at the given offset.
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

// unicode decodes \u1234, or a surrogate pair of two such escapes, and returns its size in the input. The size is 0 if
// it is invalid.
func (d *jsonDecoder) unicode() (char rune, size int) {
	high, ok := d.fourHex(d.pos + 2)
	if !ok {
		return 0, 0
	}
	if high&0xf800 != 0xd800 {
		return high, 6
	}
	low, ok := d.fourHex(d.pos + 8)
	if high&0x400 != 0 || !ok || d.s[d.pos+6:d.pos+8] != `\u` || low&0xfc00 != 0xdc00 {
		return 0, 0
	}
	return 0x10000 + (high&0x3ff)<<10 + low&0x3ff, 12
}

// element parses the value that starts with the current token.
func (d *jsonDecoder) element() Value {
	d.c.state.spendSteps(1)
	d.c.state.spendExtra(1)
	switch d.token {
	case jsonString:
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

// enter descends one nesting level, for which redis-server uses the given number of Lua stack slots. It raises an error
// if the nesting is too deep.
func (d *jsonDecoder) enter(slots int) {
	if d.depth++; d.depth > d.o.decodeDepth || d.stackUsed+slots+1 > maxNativeStack {
		d.c.fail("Found too many nested data structures (" + strconv.Itoa(d.depth) + ") at character " + strconv.Itoa(d.pos))
	}
	d.stackUsed += slots
	d.c.state.spendSteps(2)
}

func (d *jsonDecoder) object() Value {
	d.enter(2)
	t := d.c.state.newTable(0, 0)
	d.next()
	for first := true; d.token != jsonObjectEnd || !first; first = false {
		if d.token != jsonString {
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
	d.stackUsed -= 2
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
	d.stackUsed--
	return tableValue(t)
}
