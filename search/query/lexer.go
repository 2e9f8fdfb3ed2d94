package query

import (
	"strings"

	"github.com/larder-db/larder/search/text"
)

type tokenKind uint8

const (
	tokenEnd      tokenKind = iota
	tokenWord               // a word or a number
	tokenQuoted             // "text", or 'text' in dialect 2
	tokenWildcard           // w'text' in dialect 2
	tokenParam              // $text
	tokenField              // @text
	tokenSymbol             // one of symbols, or =>
)

// symbols are the characters that are tokens. A double quote is one only if it is not closed. As in Redis, all other
// punctuation separates words like a space.
const symbols = `()[]{}|:;-~*%"`

type token struct {
	kind       tokenKind
	text       string    // without quotes, stars and the leading $ or @; still escaped
	affix      MatchKind // Literal, unless a word, quoted text or parameter has adjacent stars
	start, end int       // offsets in the query
}

func (t token) is(symbol string) bool { return t.kind == tokenSymbol && t.text == symbol }

// isKeyword reports whether t is the given word, in any case.
func (t token) isKeyword(word string) bool {
	return t.isPlain(tokenWord) && strings.EqualFold(t.text, word)
}

// isPlain reports whether t has the given kind and no stars.
func (t token) isPlain(kind tokenKind) bool { return t.kind == kind && t.affix == Literal }

// lexer splits a query into tokens. It has no position, so that the parser can look ahead and can read tag lists and
// comparison operators, which have other lexical rules, directly from the input.
type lexer struct {
	input    string
	dialect1 bool
}

// byteAt returns the byte at offset i, or 0 outside the input.
func (l *lexer) byteAt(i int) byte {
	if i < 0 || i >= len(l.input) {
		return 0
	}
	return l.input[i]
}

// scan returns the first token at or after offset i.
func (l *lexer) scan(i int) token {
	for ; i < len(l.input); i++ {
		if t, ok := l.scanPattern(i); ok {
			return t
		}
		c := l.input[i]
		switch {
		case c == '@' && l.wordEnd(i+1) > i+1:
			end := l.wordEnd(i + 1)
			for l.byteAt(end) == '.' && l.wordEnd(end+1) > end+1 { // Redis requires these dots to be escaped
				end = l.wordEnd(end + 1)
			}
			return token{kind: tokenField, text: l.input[i+1 : end], start: i, end: end}
		case c == '=' && l.byteAt(i+1) == '>':
			return token{kind: tokenSymbol, text: "=>", start: i, end: i + 2}
		case strings.IndexByte(symbols, c) >= 0:
			return token{kind: tokenSymbol, text: l.input[i : i+1], start: i, end: i + 1}
		}
	}
	return token{start: len(l.input), end: len(l.input)}
}

// scanPattern returns the wildcard, or the word, quoted text or parameter with its stars, that starts at offset start.
func (l *lexer) scanPattern(start int) (token, bool) {
	if l.byteAt(start) == 'w' && !l.dialect1 {
		if end := l.quoteEnd(start + 1); end > 0 {
			return token{kind: tokenWildcard, text: l.input[start+2 : end-1], start: start, end: end}, true
		}
	}
	i := start
	starBefore := l.byteAt(i) == '*'
	if starBefore {
		i++
	}
	t := token{start: start}
	switch c := l.byteAt(i); {
	case c == '"', c == '\'' && !l.dialect1 && !text.IsWordByte(l.byteAt(i-1)): // not the apostrophe of "it's"
		t.kind, t.end = tokenQuoted, l.quoteEnd(i)
		if t.end == 0 {
			return token{}, false
		}
		t.text = l.input[i+1 : t.end-1]
	case c == '$' && l.wordEnd(i+1) > i+1:
		t.kind, t.end = tokenParam, l.wordEnd(i+1)
		t.text = l.input[i+1 : t.end]
	default:
		t.kind, t.end = tokenWord, max(l.wordEnd(i), l.numberEnd(i))
		if t.end == i {
			return token{}, false
		}
		t.text = l.input[i:t.end]
	}
	starAfter := l.byteAt(t.end) == '*'
	if starAfter {
		t.end++
	}
	t.affix = affixKind(starBefore, starAfter)
	return t, true
}

// wordEnd returns the end of the word that starts at offset i, or i if there is none.
func (l *lexer) wordEnd(i int) int {
	for {
		switch c := l.byteAt(i); {
		case text.IsWordByte(c):
			i++
		case c == '\\' && !text.IsControl(l.byteAt(i+1)):
			i += 2
		default:
			return i
		}
	}
}

// numberEnd returns the end of the decimal number that starts at offset start, or start if there is none. As in Redis,
// a minus sign belongs to the number, so -5 is a word and not a negation.
func (l *lexer) numberEnd(start int) int {
	i := start
	if l.byteAt(i) == '-' {
		i++
	}
	end := l.digitsEnd(i)
	if l.byteAt(end) == '.' && l.digitsEnd(end+1) > end+1 {
		end = l.digitsEnd(end + 1)
	}
	if end == i {
		return start
	}
	if c := l.byteAt(end); c == 'e' || c == 'E' {
		exponent := end + 1
		if c := l.byteAt(exponent); c == '+' || c == '-' {
			exponent++
		}
		if l.digitsEnd(exponent) > exponent {
			end = l.digitsEnd(exponent)
		}
	}
	if text.IsWordByte(l.byteAt(end)) {
		return start
	}
	return end
}

func (l *lexer) digitsEnd(i int) int {
	for '0' <= l.byteAt(i) && l.byteAt(i) <= '9' {
		i++
	}
	return i
}

// quoteEnd returns the offset after the quote that closes the one at offset start. It returns 0 if either is missing.
func (l *lexer) quoteEnd(start int) int {
	quote := l.byteAt(start)
	if quote != '"' && quote != '\'' {
		return 0
	}
	for i := start + 1; i < len(l.input); i++ {
		switch l.input[i] {
		case '\\':
			i++
		case quote:
			return i + 1
		}
	}
	return 0
}

func (l *lexer) skipSpaces(i int) int {
	for isSpace(l.byteAt(i)) {
		i++
	}
	return i
}

func isSpace(c byte) bool { return strings.IndexByte(text.Spaces, c) >= 0 }

// isEscapable reports whether a backslash before c is an escape in a tag or name. Other backslashes are literal.
func isEscapable(c byte) bool {
	return c == '_' || isSpace(c) || !text.IsWordByte(c) && !text.IsControl(c)
}

// unescape removes the escapes from a tag or name.
func unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+1 < len(s) && isEscapable(s[i+1]) {
			i++
		}
		b.WriteByte(s[i])
	}
	return b.String()
}
