package resp

import (
	"bytes"

	"github.com/larder-db/larder/internal/replyio"
)

// parseInline parses an inline command, which is one line of words, and appends the words to p.argv. ok is false if the
// line is incomplete.
func (p *Parser) parseInline(lim *Limits) (ok bool, err error) {
	b := p.cur.b[p.r:p.w]
	i := bytes.IndexByte(b[p.scanned:], '\n')
	if i < 0 {
		p.scanned = len(b)
		if len(b) > lim.MaxInline {
			return false, errInlineSize
		}
		return false, nil
	}
	i += p.scanned
	if i > lim.MaxInline {
		return false, errInlineSize
	}
	line := b[:i]
	if i > 0 && line[i-1] == '\r' {
		line = line[:i-1]
	}
	p.argv, ok = splitWords(p.argv, line)
	if !ok {
		return false, errUnbalancedQuotes
	}
	p.r += i + 1
	p.scanned = 0
	return true, nil
}

// splitWords splits a line into words and appends them to argv. ok is false if a quote is unbalanced.
//
// Quoting follows Redis's rules. Within double quotes, \n, \r, \t, \b, \a and \xHH are escapes, and a backslash before
// any other character yields that character. Within single quotes, only \' is an escape. A closing quote ends the word,
// and must be followed by a space or the end of the line. Words are unquoted in place, which is safe because unquoting
// never lengthens a word.
func splitWords(argv [][]byte, line []byte) (words [][]byte, ok bool) {
	r := 0
	for {
		for r < len(line) && replyio.IsSpace(line[r]) {
			r++
		}
		if r == len(line) {
			return argv, true
		}
		start, w := r, r
		for done := false; !done && r < len(line); {
			switch c := line[r]; c {
			case ' ', '\n', '\r', '\t':
				done = true
			case '"', '\'':
				if r, w, ok = unquote(line, r+1, w, c); !ok {
					return argv, false
				}
				done = true
			default:
				line[w] = c
				w++
				r++
			}
		}
		argv = append(argv, line[start:w:w])
	}
}

// unquote unescapes the text from line[r:] to the closing quote, and writes it to line[w:]. It returns the offset after
// the quote and the end offset of the output. ok is false if the quote is missing, or is followed by a character other
// than a space.
func unquote(line []byte, r, w int, quote byte) (nextR, nextW int, ok bool) {
	for r < len(line) {
		c := line[r]
		escaped, n := replyio.ReadEscape(line[r:])
		switch {
		case c == quote:
			r++
			return r, w, r == len(line) || replyio.IsSpace(line[r])
		case n > 0 && quote == '"':
			c = escaped
			r += n
		case c == '\\' && quote == '\'' && r+1 < len(line) && line[r+1] == '\'':
			c = '\''
			r += 2
		default:
			r++
		}
		line[w] = c
		w++
	}
	return r, w, false
}
