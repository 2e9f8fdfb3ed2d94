package query

import (
	"strings"

	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/text"
)

// parseTags consumes the list of @name:{a | b}. The next token is the opening brace.
func (p *parser) parseTags(name token) Node {
	f := p.field(name, schema.Tag)
	var patterns []Pattern
	offset := p.token.start // of the brace or bar before the next tag
	for p.byteAt(offset) != '}' && p.countNode() {
		t := p.scanTag(p.skipSpaces(offset + 1))
		offset = p.skipSpaces(t.end)
		if !endsTag(p.byteAt(offset)) || t.kind == tokenWord && t.text == "" {
			p.failAt(token{start: t.start, text: p.input[t.start:min(offset+1, len(p.input))]}, "Syntax error")
		}
		pattern := Pattern{Kind: t.affix}
		if t.kind == tokenWildcard {
			pattern = Pattern{Kind: Wildcard, Text: p.wildcard(t)}
		} else {
			pattern.Text = p.literal(t)
		}
		if f == nil || pattern.tooShort() {
			continue
		}
		if pattern == (Pattern{}) && !f.IndexEmpty {
			p.failf(needsIndexEmpty)
		}
		if !f.CaseSensitive {
			pattern.Text = text.Fold(pattern.Text)
		}
		patterns = append(patterns, pattern)
	}
	p.seek(offset)
	p.expect("}")
	if len(patterns) == 0 {
		return &None{}
	}
	return &Tags{Field: f, Patterns: patterns}
}

func endsTag(c byte) bool { return c == '|' || c == '}' }

// scanTag returns the element of a tag list that starts at offset start.
//
// Unless the element is quoted text, a wildcard or a parameter, it is a tokenWord that extends to the next bar or
// brace. Its punctuation is literal even without escapes, except for a star at either end. Unescaped spaces are
// trimmed, and collapse to one between words.
func (l *lexer) scanTag(start int) token {
	quoting := lexer{input: l.input} // single quotes enclose tags in both dialects
	if t, ok := quoting.scanPattern(start); ok && endsTag(l.byteAt(l.skipSpaces(t.end))) {
		return t
	}
	i := start
	starBefore, starAfter := l.byteAt(i) == '*', false
	if starBefore {
		i++
	}
	var tag strings.Builder
	for i < len(l.input) && !endsTag(l.input[i]) && l.input[i] != '{' {
		c, next := l.input[i], i+1
		switch {
		case c == '\\' && next < len(l.input):
			next++
			tag.WriteString(l.input[i:next])
		case c == '*' && endsTag(l.byteAt(l.skipSpaces(next))):
			starAfter = true
		case isSpace(c):
			next = l.skipSpaces(next)
			if !endsTag(l.byteAt(next)) {
				tag.WriteByte(' ')
			}
		default:
			tag.WriteByte(c)
		}
		i = next
	}
	return token{kind: tokenWord, text: tag.String(), affix: affixKind(starBefore, starAfter), start: start, end: i}
}
