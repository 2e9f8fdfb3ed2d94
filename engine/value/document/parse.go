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

// A SyntaxError says what is wrong with a JSON text, and where.
type SyntaxError struct {
	What         string
	Line, Column int
}

func (e *SyntaxError) Error() string {
	return fmt.Sprintf("%s at line %d column %d", e.What, e.Line, e.Column)
}

// Parse appends the tree of a JSON text to dst.
func Parse(dst, text []byte) ([]byte, error) {
	p := parser{text: text, dst: slices.Grow(dst, min(len(text), MostBytes)), most: len(dst) + MostBytes}
	if !p.value(MostDepth) {
		return dst, p.failed()
	}
	if p.space(); p.at < len(text) {
		p.fail("trailing characters")
		return dst, p.failed()
	}
	if len(p.dst) > p.most {
		p.fail("the document is too large")
		return dst, p.failed()
	}
	return p.dst, nil
}

type parser struct {
	text []byte
	at   int
	dst  []byte
	most int
	what string

	decimal *decimalParser
}

func (p *parser) failed() error {
	before := p.text[:min(p.at, len(p.text))]
	column := p.at - bytes.LastIndexByte(before, '\n')
	if p.at >= len(p.text) && column > 0 && strings.HasPrefix(p.what, "EOF") { // there is no byte
		column--
	}
	return &SyntaxError{What: p.what, Line: 1 + bytes.Count(before, []byte("\n")), Column: column}
}

func (p *parser) fail(what string) bool {
	p.what = what
	return false
}

func (p *parser) space() {
	for p.at < len(p.text) {
		switch p.text[p.at] {
		case ' ', '\t', '\n', '\r':
			p.at++
		default:
			return
		}
	}
}

// next skips spaces and returns the next byte; 0 at the end, and for a zero byte, which fits nowhere.
func (p *parser) next() byte {
	if p.space(); p.at < len(p.text) {
		return p.text[p.at]
	}
	return 0
}

func (p *parser) ended(in string) bool { return p.fail("EOF while parsing " + in) }

func (p *parser) value(depth int) bool {
	c := p.next()
	if len(p.dst) > p.most {
		return p.fail("the document is too large")
	}
	switch {
	case p.at == len(p.text):
		return p.ended("a value")
	case c == '{' || c == '[':
		if depth == 0 {
			return p.fail("recursion limit exceeded")
		}
		if p.at++; c == '{' {
			return p.object(depth - 1)
		}
		return p.array(depth - 1)
	case c == '"':
		p.dst = append(p.dst, byte(String))
		return p.str()
	case c == '-' || c >= '0' && c <= '9':
		return p.number()
	case c == 'n':
		return p.ident("null", Null)
	case c == 't':
		return p.ident("true", True)
	case c == 'f':
		return p.ident("false", False)
	}
	return p.fail("expected value")
}

func (p *parser) ident(name string, k Kind) bool {
	for i := range len(name) {
		if p.at == len(p.text) {
			return p.ended("a value")
		}
		if p.text[p.at] != name[i] {
			return p.fail("expected ident")
		}
		p.at++
	}
	p.dst = append(p.dst, byte(k))
	return true
}

func (p *parser) array(depth int) bool {
	from, count := len(p.dst), 0
	p.dst = begin(p.dst, Array)
	if p.next() == ']' {
		p.at++
		return true
	}
	for {
		if !p.value(depth) {
			return false
		}
		count++
		switch c := p.next(); {
		case p.at == len(p.text):
			return p.ended("a list")
		case c == ']':
			p.at++
			end(p.dst, from, count)
			return true
		case c != ',':
			return p.fail("expected `,` or `]`")
		}
		if p.at++; p.next() == ']' {
			return p.fail("trailing comma")
		}
	}
}

// member is where a member's name and value stand in the tree.
type member struct{ name, value, end int }

func (p *parser) object(depth int) bool {
	from := len(p.dst)
	p.dst = begin(p.dst, Object)
	var room [8]member
	names := names{list: room[:0], dst: &p.dst}
	if p.next() == '}' {
		p.at++
		return true
	}
	for {
		switch c := p.next(); {
		case p.at == len(p.text):
			return p.ended("an object")
		case c != '"':
			return p.fail("key must be a string")
		}
		m := member{name: len(p.dst)}
		if !p.str() {
			return false
		}
		switch c := p.next(); {
		case p.at == len(p.text):
			return p.ended("an object")
		case c != ':':
			return p.fail("expected `:`")
		}
		p.at++
		m.value = len(p.dst)
		if !p.value(depth) {
			return false
		}
		m.end = len(p.dst)
		names.add(m)
		switch c := p.next(); {
		case p.at == len(p.text):
			return p.ended("an object")
		case c == '}':
			p.at++
			names.settle(from)
			end(p.dst, from, len(names.list))
			return true
		case c != ',':
			return p.fail("expected `,` or `}`")
		}
		if p.at++; p.next() == '}' {
			return p.fail("trailing comma")
		}
	}
}

// names finds members of the same name: the last value counts, at the place of the first.
type names struct {
	dst     *[]byte
	list    []member
	byName  map[string]int // into list, once there are more than few
	doubles bool
}

const few = 16

func (n *names) text(m member) []byte { return word((*n.dst)[m.name:]) }

func (n *names) add(m member) {
	name, at := n.text(m), -1
	if len(n.list) < few {
		for i := range n.list {
			if bytes.Equal(n.text(n.list[i]), name) {
				at = i
				break
			}
		}
	} else {
		if n.byName == nil {
			n.byName = make(map[string]int, 4*few)
			for i, m := range n.list {
				n.byName[string(n.text(m))] = i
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
	n.doubles, n.list[at] = true, m
}

// settle writes the members anew, each once.
func (n *names) settle(from int) {
	if !n.doubles {
		return
	}
	old := bytes.Clone((*n.dst)[from:])
	dst := (*n.dst)[:from+headerSize]
	for i, m := range n.list {
		at := len(dst)
		dst = append(dst, old[m.name-from:m.end-from]...)
		n.list[i] = member{name: at, value: at + m.value - m.name, end: len(dst)}
	}
	*n.dst = dst
}

// str reads a string, whose first quotation mark is next, and appends its length and bytes.
func (p *parser) str() bool {
	p.at++
	rest := p.text[p.at:]
	n := 0
	for n < len(rest) && rest[n] != '"' && rest[n] != '\\' && rest[n] >= ' ' {
		n++
	}
	if n < len(rest) && rest[n] == '"' { // most often
		if !utf8.Valid(rest[:n]) {
			return p.fail("invalid unicode code point")
		}
		p.dst = appendWord(p.dst, rest[:n])
		p.at += n + 1
		return true
	}
	text, ok := p.escaped(nil)
	if !ok {
		return false
	}
	if !utf8.Valid(text) {
		return p.fail("invalid unicode code point")
	}
	p.dst = appendWord(p.dst, text)
	return true
}

// escaped reads the rest of a string that has escapes.
func (p *parser) escaped(text []byte) ([]byte, bool) {
	for p.at < len(p.text) {
		c := p.text[p.at]
		p.at++
		switch {
		case c == '"':
			return text, true
		case c < ' ':
			return nil, p.fail(`control character (\u0000-\u001F) found while parsing a string`)
		case c != '\\':
			text = append(text, c)
			continue
		case p.at == len(p.text):
			return nil, p.ended("a string")
		}
		c = p.text[p.at]
		p.at++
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
			r, ok := p.codePoint()
			if !ok {
				return nil, false
			}
			text = utf8.AppendRune(text, r)
		default:
			return nil, p.fail("invalid escape")
		}
	}
	return nil, p.ended("a string")
}

// codePoint reads what follows \u, and the second half of a pair.
func (p *parser) codePoint() (rune, bool) {
	r, ok := p.hex()
	switch {
	case !ok:
		return 0, false
	case !utf16.IsSurrogate(r):
		return r, true
	case r >= 0xdc00:
		return 0, p.fail("lone leading surrogate in hex escape")
	case !bytes.HasPrefix(p.text[p.at:], []byte(`\u`)):
		return 0, p.fail("unexpected end of hex escape")
	}
	p.at += 2
	low, ok := p.hex()
	if !ok {
		return 0, false
	}
	if r = utf16.DecodeRune(r, low); r == utf8.RuneError {
		return 0, p.fail("lone leading surrogate in hex escape")
	}
	return r, true
}

func (p *parser) hex() (rune, bool) {
	if len(p.text)-p.at < 4 {
		p.at = len(p.text)
		return 0, p.ended("a string")
	}
	n := rune(0)
	for range 4 {
		c := p.text[p.at]
		switch {
		case c >= '0' && c <= '9':
			n = n<<4 + rune(c-'0')
		case c|32 >= 'a' && c|32 <= 'f':
			n = n<<4 + rune(c|32-'a'+10)
		default:
			return 0, p.fail("invalid escape")
		}
		p.at++
	}
	return n, true
}

// digits passes digits, and says whether there was one.
func (p *parser) digits() bool {
	from := p.at
	for p.at < len(p.text) && p.text[p.at] >= '0' && p.text[p.at] <= '9' {
		p.at++
	}
	if p.at == from {
		return p.fail("invalid number")
	}
	return true
}

func (p *parser) is(c byte) bool { return p.at < len(p.text) && p.text[p.at] == c }

func (p *parser) number() bool {
	from, whole := p.at, true
	if p.is('-') {
		p.at++
	}
	if p.is('0') {
		if p.at++; p.at < len(p.text) && p.text[p.at] >= '0' && p.text[p.at] <= '9' {
			return p.fail("invalid number")
		}
	} else if !p.digits() {
		return false
	}
	if p.is('.') {
		p.at++
		if whole = false; !p.digits() {
			return false
		}
	}
	if p.is('e') || p.is('E') {
		p.at++
		if p.is('+') || p.is('-') {
			p.at++
		}
		if whole = false; !p.digits() {
			return false
		}
	}
	text := string(p.text[from:p.at])
	if whole && text != "-0" {
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			p.dst = appendBits(p.dst, Integer, uint64(n))
			return true
		}
		if n, err := strconv.ParseUint(text, 10, 64); err == nil {
			p.dst = appendBits(p.dst, Large, n)
			return true
		}
	}
	f, ok := p.float(text)
	if !ok {
		return p.fail("number out of range")
	}
	p.dst = appendBits(p.dst, Number, math.Float64bits(f))
	return true
}
