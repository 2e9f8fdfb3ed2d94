package aggregate

import "strings"

type tokenKind uint8

const (
	endToken tokenKind = iota
	invalidToken
	numberToken
	stringToken
	propertyToken
	paramToken
	symbolToken   // a function name, NULL or inf
	operatorToken // also parentheses and commas
)

type token struct {
	kind   tokenKind
	offset int
	text   string // as written
}

// lexer splits an expression into tokens.
type lexer struct {
	text   string
	offset int
}

func (l *lexer) next() token {
	for l.offset < len(l.text) && isSpace(l.text[l.offset]) {
		l.offset++
	}
	start := l.offset
	kind, length := scanToken(l.text[start:])
	l.offset += length
	return token{kind, start, l.text[start:l.offset]}
}

// scanToken returns the kind and the length of the token at the start of s.
func scanToken(s string) (tokenKind, int) {
	if s == "" {
		return endToken, 0
	}
	switch c := s[0]; {
	case isDigit(c), c == '.' && countLeading(s[1:], isDigit) > 0:
		return numberToken, numberLength(s)
	case isLetter(c):
		return symbolToken, countLeading(s, isWordByte)
	case c == '"', c == '\'':
		for i := 1; i < len(s); i++ {
			if s[i] == c {
				return stringToken, i + 1
			}
			if isEscape(s[i:]) {
				i++
			}
		}
		return invalidToken, len(s)
	case c == '@' && nameLength(s[1:]) > 0:
		return propertyToken, 1 + nameLength(s[1:])
	case c == '$' && nameLength(s[1:]) > 0:
		return paramToken, 1 + nameLength(s[1:])
	case len(s) >= 2 && binaryOperators[s[:2]].precedence > 0:
		return operatorToken, 2
	case strings.IndexByte("+-*/%^<>!(),", c) >= 0:
		return operatorToken, 1
	}
	return invalidToken, 1
}

func numberLength(s string) int {
	n := countLeading(s, isDigit)
	if n < len(s) && s[n] == '.' {
		n += 1 + countLeading(s[n+1:], isDigit)
	}
	if n+1 < len(s) && (s[n] == 'e' || s[n] == 'E') {
		exponent := n + 1
		if s[exponent] == '+' || s[exponent] == '-' {
			exponent++
		}
		if digits := countLeading(s[exponent:], isDigit); digits > 0 {
			n = exponent + digits
		}
	}
	return n
}

// nameLength returns the length of the name at the start of s. Punctuation and spaces in a name need a backslash.
func nameLength(s string) int {
	n := 0
	for n < len(s) {
		switch {
		case isWordByte(s[n]):
			n++
		case isEscape(s[n:]):
			n += 2
		default:
			return n
		}
	}
	return n
}

// isEscape reports whether s starts with a backslash and punctuation or a space. Other backslashes are literal.
func isEscape(s string) bool {
	return len(s) >= 2 && s[0] == '\\' && (s[1] == '_' || !isWordByte(s[1]))
}

func unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	out := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		if isEscape(s[i:]) {
			i++
		}
		out = append(out, s[i])
	}
	return string(out)
}
