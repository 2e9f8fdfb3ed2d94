// Package keyshape describes the keys that a template can give, for CACHE.PURGE LIKE.
//
// A shape is literal text with the placeholders {int}, {uuid}, {word} and {text}. {{ and }} are literal braces.
package keyshape

import (
	"errors"
	"regexp"
	"strings"
)

// The placeholders of a shape.
const (
	Int  = "{int}"  // a decimal integer without leading zeros
	UUID = "{uuid}" // in its standard form, in lower case
	Word = "{word}" // any bytes but colons, or none
	Text = "{text}" // any bytes, or none
)

// maxBytes limits the total length of the shapes of a Set, and with it the work for each byte of a key.
const maxBytes = 16 << 10

// expansions has the regular expression for each token that is not literal.
var expansions = []struct{ token, expression string }{
	{"{{", `\{`},
	{"}}", `\}`},
	{Int, `(?:0|-?[1-9][0-9]*)`},
	{UUID, `[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}`},
	{Word, `[^:]*`},
	{Text, `.*`},
}

var braces = strings.NewReplacer("{", "{{", "}", "}}")

// Literal returns the shape of exactly this text.
func Literal(text string) string { return braces.Replace(text) }

// Set matches the keys that have any of several shapes. It is safe for concurrent use.
type Set struct{ expression *regexp.Regexp }

// Compile returns the Set of one or more shapes.
func Compile(shapes []string) (*Set, error) {
	var alternatives []string
	size := 0
	for _, shape := range shapes {
		if size += len(shape) + 1; size > maxBytes {
			return nil, errors.New("the shapes are longer than 16 KB")
		}
		expression, err := translate(shape)
		if err != nil {
			return nil, err
		}
		alternatives = append(alternatives, expression)
	}
	expression, err := regexp.Compile(`(?s)^(?:` + strings.Join(alternatives, "|") + `)$`)
	if err != nil {
		return nil, err
	}
	return &Set{expression}, nil
}

// translate returns the regular expression of a shape.
func translate(shape string) (string, error) {
	var result strings.Builder
	for shape != "" {
		expression, length := nextToken(shape)
		if length == 0 {
			return "", errors.New("a brace must belong to {int}, {uuid}, {word} or {text}, or be doubled")
		}
		result.WriteString(expression)
		shape = shape[length:]
	}
	return result.String(), nil
}

// nextToken translates the start of a shape. It returns the length 0 if that is invalid.
func nextToken(shape string) (expression string, length int) {
	for _, e := range expansions {
		if strings.HasPrefix(shape, e.token) {
			return e.expression, len(e.token)
		}
	}
	if length = strings.IndexAny(shape, "{}"); length < 0 {
		length = len(shape)
	}
	// Package regexp reads each byte of invalid UTF-8 in a key as U+FFFD, and so does the conversion to runes.
	return regexp.QuoteMeta(string([]rune(shape[:length]))), length
}

// Matches reports whether a key has one of the shapes.
func (s *Set) Matches(key []byte) bool { return s.expression.Match(key) }
