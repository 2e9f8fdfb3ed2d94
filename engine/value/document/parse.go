package document

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// A SyntaxError describes an error in a JSON text, and its position.
type SyntaxError struct {
	What         string
	Line, Column int
}

func (e *SyntaxError) Error() string {
	return fmt.Sprintf("%s at line %d column %d", e.What, e.Line, e.Column)
}

// Parse parses a JSON text, and appends the encoded document to dst.
func Parse(dst, text []byte) ([]byte, error) {
	p := parser{text: text, dst: slices.Grow(dst, min(len(text), MostBytes)), maxSize: len(dst) + MostBytes}
	if !p.parseValue(MostDepth) {
		return dst, p.syntaxError()
	}
	if p.skipSpace(); p.pos < len(text) {
		p.fail("trailing characters")
		return dst, p.syntaxError()
	}
	if len(p.dst) > p.maxSize {
		p.fail("the document is too large")
		return dst, p.syntaxError()
	}
	return p.dst, nil
}

// parser converts JSON text to nodes, which it appends to dst. Its parse methods advance pos. On an error they set message and
// return false.
type parser struct {
	text    []byte
	pos     int
	dst     []byte
	maxSize int // limit for len(dst)
	message string

	decimal *decimalParser
}

// syntaxError returns the recorded error, with the line and column of the current position.
func (p *parser) syntaxError() error {
	before := p.text[:min(p.pos, len(p.text))]
	column := p.pos - bytes.LastIndexByte(before, '\n')
	if p.pos >= len(p.text) && column > 0 && strings.HasPrefix(p.message, "EOF") { // point at the last byte of the input
		column--
	}
	return &SyntaxError{What: p.message, Line: 1 + bytes.Count(before, []byte("\n")), Column: column}
}

// fail records an error message, and returns false.
func (p *parser) fail(message string) bool {
	p.message = message
	return false
}

func (p *parser) skipSpace() {
	for p.pos < len(p.text) {
		switch p.text[p.pos] {
		case ' ', '\t', '\n', '\r':
			p.pos++
		default:
			return
		}
	}
}

// peek skips white space, and returns the next byte without consuming it. It returns 0 at the end of the input, which needs no
// distinction from a zero byte because that is never valid.
func (p *parser) peek() byte {
	if p.skipSpace(); p.pos < len(p.text) {
		return p.text[p.pos]
	}
	return 0
}

// failAtEOF records that the input ended within the construct that context names, and returns false.
func (p *parser) failAtEOF(context string) bool { return p.fail("EOF while parsing " + context) }

// parseValue parses any value with at most depth levels of containers.
func (p *parser) parseValue(depth int) bool {
	c := p.peek()
	if len(p.dst) > p.maxSize {
		return p.fail("the document is too large")
	}
	switch {
	case p.pos == len(p.text):
		return p.failAtEOF("a value")
	case c == '{' || c == '[':
		if depth == 0 {
			return p.fail("recursion limit exceeded")
		}
		if p.pos++; c == '{' {
			return p.parseObject(depth - 1)
		}
		return p.parseArray(depth - 1)
	case c == '"':
		p.dst = append(p.dst, byte(String))
		return p.parseString()
	case c == '-' || c >= '0' && c <= '9':
		return p.parseNumber()
	case c == 'n':
		return p.parseKeyword("null", Null)
	case c == 't':
		return p.parseKeyword("true", True)
	case c == 'f':
		return p.parseKeyword("false", False)
	}
	return p.fail("expected value")
}

// parseKeyword parses the literal name, and appends a node of kind k.
func (p *parser) parseKeyword(name string, k Kind) bool {
	for i := range len(name) {
		if p.pos == len(p.text) {
			return p.failAtEOF("a value")
		}
		if p.text[p.pos] != name[i] {
			return p.fail("expected ident")
		}
		p.pos++
	}
	p.dst = append(p.dst, byte(k))
	return true
}

// parseArray parses an array after its opening bracket. depth limits the nesting of its elements.
func (p *parser) parseArray(depth int) bool {
	from, count := len(p.dst), 0
	p.dst = beginContainer(p.dst, Array)
	if p.peek() == ']' {
		p.pos++
		return true
	}
	for {
		if !p.parseValue(depth) {
			return false
		}
		count++
		switch c := p.peek(); {
		case p.pos == len(p.text):
			return p.failAtEOF("a list")
		case c == ']':
			p.pos++
			endContainer(p.dst, from, count)
			return true
		case c != ',':
			return p.fail("expected `,` or `]`")
		}
		if p.pos++; p.peek() == ']' {
			return p.fail("trailing comma")
		}
	}
}

// memberSpan holds the offsets in the parser's output at which a member's name and value start, and at which the member ends.
type memberSpan struct{ name, value, end int }

// parseObject parses an object after its opening brace. depth limits the nesting of its values.
func (p *parser) parseObject(depth int) bool {
	from := len(p.dst)
	p.dst = beginContainer(p.dst, Object)
	var buf [8]memberSpan
	members := memberSet{list: buf[:0], dst: &p.dst}
	if p.peek() == '}' {
		p.pos++
		return true
	}
	for {
		switch c := p.peek(); {
		case p.pos == len(p.text):
			return p.failAtEOF("an object")
		case c != '"':
			return p.fail("key must be a string")
		}
		m := memberSpan{name: len(p.dst)}
		if !p.parseString() {
			return false
		}
		switch c := p.peek(); {
		case p.pos == len(p.text):
			return p.failAtEOF("an object")
		case c != ':':
			return p.fail("expected `:`")
		}
		p.pos++
		m.value = len(p.dst)
		if !p.parseValue(depth) {
			return false
		}
		m.end = len(p.dst)
		members.add(m)
		switch c := p.peek(); {
		case p.pos == len(p.text):
			return p.failAtEOF("an object")
		case c == '}':
			p.pos++
			members.removeDuplicates(from)
			endContainer(p.dst, from, len(members.list))
			return true
		case c != ',':
			return p.fail("expected `,` or `}`")
		}
		if p.pos++; p.peek() == '}' {
			return p.fail("trailing comma")
		}
	}
}

// memberSet collects the members of an object, and detects duplicate names. For a duplicate, the last value is kept, at the
// position of the first.
type memberSet struct {
	dst           *[]byte
	list          []memberSpan
	byName        map[string]int // indexes into list; built once that has smallObjectLen members
	hasDuplicates bool
}

// smallObjectLen is the number of members up to which an object is not worth a lasting index.
const smallObjectLen = 16

func (n *memberSet) nameOf(m memberSpan) []byte { return readLengthPrefixed((*n.dst)[m.name:]) }

// add appends m to the list, or replaces an earlier member with the same name.
func (n *memberSet) add(m memberSpan) {
	name, at := n.nameOf(m), -1
	if len(n.list) < smallObjectLen {
		for i := range n.list {
			if bytes.Equal(n.nameOf(n.list[i]), name) {
				at = i
				break
			}
		}
	} else {
		if n.byName == nil {
			n.byName = make(map[string]int, 4*smallObjectLen)
			for i, m := range n.list {
				n.byName[string(n.nameOf(m))] = i
			}
		}
		if i, ok := n.byName[string(name)]; ok {
			at = i
		} else {
			n.byName[string(name)] = len(n.list)
		}
	}
	if at < 0 {
		n.list = append(n.list, m)
		return
	}
	n.hasDuplicates, n.list[at] = true, m
}

// removeDuplicates rewrites the object that starts at offset from with only the members in n.list. It does nothing if no name was
// repeated.
func (n *memberSet) removeDuplicates(from int) {
	if !n.hasDuplicates {
		return
	}
	old := bytes.Clone((*n.dst)[from:])
	dst := (*n.dst)[:from+headerSize]
	for i, m := range n.list {
		at := len(dst)
		dst = append(dst, old[m.name-from:m.end-from]...)
		n.list[i] = memberSpan{name: at, value: at + m.value - m.name, end: len(dst)}
	}
	*n.dst = dst
}

// parseString parses a string, starting at its opening quote, and appends its length and bytes but no kind.
func (p *parser) parseString() bool {
	p.pos++
	rest := p.text[p.pos:]
	n := 0
	for n < len(rest) && rest[n] != '"' && rest[n] != '\\' && rest[n] >= ' ' {
		n++
	}
	if n < len(rest) && rest[n] == '"' { // fast path: no escapes
		if !utf8.Valid(rest[:n]) {
			return p.fail("invalid unicode code point")
		}
		p.dst = appendLengthPrefixed(p.dst, rest[:n])
		p.pos += n + 1
		return true
	}
	text, ok := p.parseEscaped(nil)
	if !ok {
		return false
	}
	if !utf8.Valid(text) {
		return p.fail("invalid unicode code point")
	}
	p.dst = appendLengthPrefixed(p.dst, text)
	return true
}

// parseEscaped parses the rest of a string up to and including its closing quote, and appends the unescaped bytes to text.
func (p *parser) parseEscaped(text []byte) ([]byte, bool) {
	for p.pos < len(p.text) {
		c := p.text[p.pos]
		p.pos++
		switch {
		case c == '"':
			return text, true
		case c < ' ':
			return nil, p.fail(`control character (\u0000-\u001F) found while parsing a string`)
		case c != '\\':
			text = append(text, c)
			continue
		case p.pos == len(p.text):
			return nil, p.failAtEOF("a string")
		}
		c = p.text[p.pos]
		p.pos++
		switch c {
		case '"', '\\', '/':
			text = append(text, c)
		case 'b':
			text = append(text, '\b')
		case 'f':
			text = append(text, '\f')
		case 'n':
			text = append(text, '\n')
		case 'r':
			text = append(text, '\r')
		case 't':
			text = append(text, '\t')
		case 'u':
			r, ok := p.parseCodePoint()
			if !ok {
				return nil, false
			}
			text = utf8.AppendRune(text, r)
		default:
			return nil, p.fail("invalid escape")
		}
	}
	return nil, p.failAtEOF("a string")
}

// parseCodePoint parses the digits after \u and, for a high surrogate, the escape of the low surrogate that must follow.
func (p *parser) parseCodePoint() (rune, bool) {
	r, ok := p.parseHex4()
	switch {
	case !ok:
		return 0, false
	case !utf16.IsSurrogate(r):
		return r, true
	case r >= 0xdc00:
		return 0, p.fail("lone leading surrogate in hex escape")
	case !bytes.HasPrefix(p.text[p.pos:], []byte(`\u`)):
		return 0, p.fail("unexpected end of hex escape")
	}
	p.pos += 2
	low, ok := p.parseHex4()
	if !ok {
		return 0, false
	}
	if r = utf16.DecodeRune(r, low); r == utf8.RuneError {
		return 0, p.fail("lone leading surrogate in hex escape")
	}
	return r, true
}

// parseHex4 parses four hexadecimal digits.
func (p *parser) parseHex4() (rune, bool) {
	if len(p.text)-p.pos < 4 {
		p.pos = len(p.text)
		return 0, p.failAtEOF("a string")
	}
	n := rune(0)
	for range 4 {
		c := p.text[p.pos]
		switch {
		case c >= '0' && c <= '9':
			n = n<<4 + rune(c-'0')
		case c|32 >= 'a' && c|32 <= 'f':
			n = n<<4 + rune(c|32-'a'+10)
		default:
			return 0, p.fail("invalid escape")
		}
		p.pos++
	}
	return n, true
}

// skipDigits advances over decimal digits, and fails if there are none.
func (p *parser) skipDigits() bool {
	from := p.pos
	for p.pos < len(p.text) && p.text[p.pos] >= '0' && p.text[p.pos] <= '9' {
		p.pos++
	}
	if p.pos == from {
		return p.fail("invalid number")
	}
	return true
}

func (p *parser) nextIs(c byte) bool { return p.pos < len(p.text) && p.text[p.pos] == c }

// parseNumber parses a number. It appends an Integer or a Large for an integer that fits, other than -0, and a Number otherwise.
func (p *parser) parseNumber() bool {
	from, isInteger := p.pos, true
	if p.nextIs('-') {
		p.pos++
	}
	if p.nextIs('0') {
		if p.pos++; p.pos < len(p.text) && p.text[p.pos] >= '0' && p.text[p.pos] <= '9' {
			return p.fail("invalid number")
		}
	} else if !p.skipDigits() {
		return false
	}
	if p.nextIs('.') {
		p.pos++
		if isInteger = false; !p.skipDigits() {
			return false
		}
	}
	if p.nextIs('e') || p.nextIs('E') {
		p.pos++
		if p.nextIs('+') || p.nextIs('-') {
			p.pos++
		}
		if isInteger = false; !p.skipDigits() {
			return false
		}
	}
	text := string(p.text[from:p.pos])
	if isInteger && text != "-0" {
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			p.dst = appendNumberBits(p.dst, Integer, uint64(n))
			return true
		}
		if n, err := strconv.ParseUint(text, 10, 64); err == nil {
			p.dst = appendNumberBits(p.dst, Large, n)
			return true
		}
	}
	f, ok := p.parseFloat(text)
	if !ok {
		return p.fail("number out of range")
	}
	p.dst = appendNumberBits(p.dst, Number, math.Float64bits(f))
	return true
}
