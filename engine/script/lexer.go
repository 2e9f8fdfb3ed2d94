package script

import (
	"strconv"
	"strings"
)

// token is a single character, or one of the constants below.
type token int

const (
	tokenAnd token = 257 + iota
	tokenBreak
	tokenDo
	tokenElse
	tokenElseif
	tokenEnd
	tokenFalse
	tokenFor
	tokenFunction
	tokenIf
	tokenIn
	tokenLocal
	tokenNil
	tokenNot
	tokenOr
	tokenRepeat
	tokenReturn
	tokenThen
	tokenTrue
	tokenUntil
	tokenWhile
	tokenConcat
	tokenDots
	tokenEqual
	tokenGreaterEqual
	tokenLessEqual
	tokenNotEqual
	tokenNumber
	tokenName
	tokenString
	tokenEOF
)

var tokenTexts = [...]string{
	"and", "break", "do", "else", "elseif", "end", "false", "for", "function", "if", "in", "local", "nil", "not", "or",
	"repeat", "return", "then", "true", "until", "while", "..", "...", "==", ">=", "<=", "~=", "<number>", "<name>",
	"<string>", "<eof>",
}

var keywords = func() map[string]token {
	words := map[string]token{}
	for t := tokenAnd; t <= tokenWhile; t++ {
		words[tokenTexts[t-tokenAnd]] = t
	}
	return words
}()

func (t token) String() string {
	switch {
	case t >= tokenAnd:
		return tokenTexts[t-tokenAnd]
	case t < ' ' || t == 127:
		return "char(" + strconv.Itoa(int(t)) + ")"
	}
	return string([]byte{byte(t)})
}

// lexer splits source code into tokens. The fields token, text and number describe the current one.
type lexer struct {
	source   string
	chunk    string // chunk name as shown in errors
	pos      int    // offset of the next byte
	line     int    // line of the last byte read
	lastLine int    // line of the previous token

	token  token
	text   string  // value of a name or a string
	number float64 // value of a number
	raw    string  // a name, string or number as shown in errors

	hasLookahead bool // next holds the token after the current one
	next         struct {
		token     token
		text, raw string
		number    float64
	}
}

// syntaxError is the panic value with which the lexer, parser and compiler reject a source.
type syntaxError string

// fail panics with a syntaxError at the current line. near, if not empty, is the source text that the message quotes.
func (l *lexer) fail(message, near string) {
	message = l.chunk + ":" + strconv.Itoa(l.line) + ": " + message
	if near != "" {
		message += " near '" + near + "'"
	}
	panic(syntaxError(message))
}

// unexpected panics with a syntaxError that quotes the current token.
func (l *lexer) unexpected(message string) {
	near := ""
	if l.token != 0 {
		near = l.token.String()
	}
	if l.token == tokenName || l.token == tokenString || l.token == tokenNumber {
		near = cString(l.raw)
	}
	l.fail(message, near)
}

// cString returns s up to its first zero byte, where a C string would end.
func cString(s string) string {
	if before, _, ok := strings.Cut(s, "\x00"); ok {
		return before
	}
	return s
}

// advance makes the next token the current one.
func (l *lexer) advance() {
	l.lastLine = l.line
	if l.hasLookahead {
		l.hasLookahead = false
		l.token, l.text, l.raw, l.number = l.next.token, l.next.text, l.next.raw, l.next.number
		return
	}
	l.token = l.scan()
}

// peek returns the token after the current one.
func (l *lexer) peek() token {
	if l.hasLookahead {
		return l.next.token
	}
	current, text, raw, number := l.token, l.text, l.raw, l.number
	l.next.token = l.scan()
	l.next.text, l.next.raw, l.next.number = l.text, l.raw, l.number
	l.token, l.text, l.raw, l.number = current, text, raw, number
	l.hasLookahead = true
	return l.next.token
}

// byteAt returns the byte i positions after pos, or -1 past the end of the source.
func (l *lexer) byteAt(i int) int {
	if l.pos+i < len(l.source) {
		return int(l.source[l.pos+i])
	}
	return -1
}

// skipNewline consumes one line break: \n, \r, \r\n or \n\r.
func (l *lexer) skipNewline() {
	c := l.source[l.pos]
	l.pos++
	if next := l.byteAt(0); (next == '\n' || next == '\r') && next != int(c) {
		l.pos++
	}
	l.line++
}

// scan skips white space and comments, and reads the next token.
func (l *lexer) scan() token {
	for l.pos < len(l.source) {
		c := l.source[l.pos]
		switch {
		case c == '\n' || c == '\r':
			l.skipNewline()
		case isSpace(c):
			l.pos++
		case c == '-' && l.byteAt(1) == '-':
			l.pos += 2
			l.skipComment()
		case isLetter(c) || c == '_':
			return l.word()
		case isDigit(c) || c == '.' && l.byteAt(1) >= '0' && l.byteAt(1) <= '9':
			return l.numeral()
		case c == '"' || c == '\'':
			return l.quoted(c)
		default:
			return l.symbol(c)
		}
	}
	return tokenEOF
}

// skipComment consumes the rest of a comment after its "--".
func (l *lexer) skipComment() {
	if l.byteAt(0) == '[' {
		if level := l.openLongBracket(); level >= 0 {
			l.longString(level, "comment")
			return
		}
	}
	for l.pos < len(l.source) && l.source[l.pos] != '\n' && l.source[l.pos] != '\r' {
		l.pos++
	}
}

// word reads a name or a keyword.
func (l *lexer) word() token {
	from := l.pos
	for l.pos < len(l.source) && (isLetter(l.source[l.pos]) || isDigit(l.source[l.pos]) || l.source[l.pos] == '_') {
		l.pos++
	}
	l.text = l.source[from:l.pos]
	if t, ok := keywords[l.text]; ok {
		return t
	}
	l.raw = l.text
	return tokenName
}

// numeral reads a number literal.
func (l *lexer) numeral() token {
	from := l.pos
	for l.pos < len(l.source) && (isDigit(l.source[l.pos]) || l.source[l.pos] == '.') {
		l.pos++
	}
	if c := l.byteAt(0); c == 'e' || c == 'E' {
		l.pos++
		if c := l.byteAt(0); c == '+' || c == '-' {
			l.pos++
		}
	}
	for l.pos < len(l.source) && (isDigit(l.source[l.pos]) || isLetter(l.source[l.pos]) || l.source[l.pos] == '_') {
		l.pos++
	}
	l.raw = l.source[from:l.pos]
	f, ok := parseNumber(l.raw)
	if !ok {
		l.fail("malformed number", l.raw)
	}
	l.number = f
	return tokenNumber
}

// symbol reads the operator, punctuation or long string that starts with c.
func (l *lexer) symbol(c byte) token {
	two := token(0)
	switch next := l.byteAt(1); {
	case c == '=' && next == '=':
		two = tokenEqual
	case c == '<' && next == '=':
		two = tokenLessEqual
	case c == '>' && next == '=':
		two = tokenGreaterEqual
	case c == '~' && next == '=':
		two = tokenNotEqual
	case c == '.' && next == '.':
		if l.byteAt(2) == '.' {
			l.pos += 3
			return tokenDots
		}
		two = tokenConcat
	case c == '[':
		from := l.pos
		if level := l.openLongBracket(); level >= 0 {
			return l.longString(level, "string")
		} else if level < -1 {
			l.fail("invalid long string delimiter", l.source[from:l.pos])
		}
	}
	if two != 0 {
		l.pos += 2
		return two
	}
	l.pos++
	return token(c)
}

// openLongBracket consumes an opening long bracket such as [==[ and returns its number of equals signs. For a single
// bracket it consumes nothing and returns -1. It returns -2 or less if equals signs follow but the second bracket is
// missing.
func (l *lexer) openLongBracket() int {
	level := 0
	for l.byteAt(1+level) == '=' {
		level++
	}
	if l.byteAt(1+level) == '[' {
		l.pos += level + 2
		return level
	}
	if level > 0 {
		l.pos += level + 1
	}
	return -level - 1
}

// longString reads a long string or comment through its closing bracket.
func (l *lexer) longString(level int, what string) token {
	from := l.pos - level - 2
	if c := l.byteAt(0); c == '\n' || c == '\r' {
		l.skipNewline()
	}
	var b strings.Builder
	start := l.pos
	for l.pos < len(l.source) {
		switch c := l.source[l.pos]; c {
		case ']':
			end := l.pos
			l.pos++
			for i := 0; i < level && l.byteAt(0) == '='; i++ {
				l.pos++
			}
			if l.pos-end == level+1 && l.byteAt(0) == ']' {
				l.pos++
				b.WriteString(l.source[start:end])
				l.text, l.raw = b.String(), l.source[from:l.pos]
				return tokenString
			}
		case '[':
			l.pos++
			if level == 0 && l.byteAt(0) == '[' {
				l.fail("nesting of [[...]] is deprecated", "[")
			}
		case '\n', '\r':
			b.WriteString(l.source[start:l.pos])
			b.WriteByte('\n')
			l.skipNewline()
			start = l.pos
		default:
			l.pos++
		}
	}
	l.fail("unfinished long "+what, "<eof>")
	return 0
}

// quoted reads a string literal in single or double quotes.
func (l *lexer) quoted(delimiter byte) token {
	b := []byte{delimiter}
	l.pos++
	for {
		if l.pos >= len(l.source) {
			l.fail("unfinished string", "<eof>")
		}
		switch c := l.source[l.pos]; c {
		case delimiter:
			l.pos++
			l.text = string(b[1:])
			l.raw = string(append(b, c))
			return tokenString
		case '\n', '\r':
			l.fail("unfinished string", cString(string(b)))
		case '\\':
			l.pos++
			b = l.escape(b)
		default:
			l.pos++
			b = append(b, c)
		}
	}
}

var escapes = map[byte]byte{'a': '\a', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t', 'v': '\v'}

// escape decodes the escape sequence after a backslash and appends it to b.
func (l *lexer) escape(b []byte) []byte {
	if l.pos >= len(l.source) {
		return b // the caller reports the unfinished string
	}
	c := l.source[l.pos]
	switch {
	case c == '\n' || c == '\r':
		l.skipNewline()
		return append(b, '\n')
	case isDigit(c):
		n := 0
		for i := 0; i < 3 && l.pos < len(l.source) && isDigit(l.source[l.pos]); i++ {
			n = n*10 + int(l.source[l.pos]-'0')
			l.pos++
		}
		if n > 255 {
			l.fail("escape sequence too large", cString(string(b)))
		}
		return append(b, byte(n))
	}
	l.pos++
	if plain, ok := escapes[c]; ok {
		c = plain
	}
	return append(b, c)
}
