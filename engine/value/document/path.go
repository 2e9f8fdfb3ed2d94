package document

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"unicode/utf8"
)

// A Path selects nodes of a document. A JSONPath begins with $, and selects any number of nodes. A legacy path, for which Old is
// set, begins with a dot or a name, and commands reply with only one of its matches.
type Path struct {
	Old        bool
	steps      []step
	projection *expression // set instead of steps; see ParseQuery
}

// step is a segment of a path. It selects some of a container's children.
type step struct {
	recursive bool // also applies to all descendants, as in $..a
	kind      stepKind
	names     [][]byte
	indexes   []int
	slice     sliceSelector
	test      *condition
}

type stepKind uint8

const (
	stepNames stepKind = iota
	stepIndexes
	stepSlice
	stepWildcard
	stepFilter
)

// sliceSelector is an array slice, [from:to:stride]. If hasTo is false, it extends to the end of the array.
type sliceSelector struct {
	from, to, stride int
	hasTo            bool
}

// A PathError describes an error in a path, and its byte offset.
type PathError struct {
	What string
	At   int
}

func (e *PathError) Error() string { return fmt.Sprintf("path error: %s at byte %d", e.What, e.At+1) }

// Limits of a path.
const (
	maxPathBytes   = 64 << 10 // bytes
	maxPathNesting = 64       // levels of conditions, parentheses and lists
)

// ErrProjection is returned for a projection where a path must select nodes.
var ErrProjection = errors.New("only JSON.GET, JSON.MGET and JSON.RESP take a path that computes values")

// ParsePath parses a path that selects nodes, under the legacy rules of a Budget. It rejects projections.
func ParsePath(text []byte) (*Path, error) { return (&Budget{Legacy: true}).ParsePath(text) }

// ParsePath is like the function ParsePath, but follows the rules of b and charges its work to b.
func (b *Budget) ParsePath(text []byte) (*Path, error) {
	path, err := b.ParseQuery(text)
	if err == nil && path.IsProjection() {
		return nil, ErrProjection
	}
	return path, err
}

// ParseQuery is like ParsePath, but also accepts a projection: an expression such as "$.a + 1", which computes values.
// It follows the rules of b, and charges its work to b.
func (b *Budget) ParseQuery(text []byte) (*Path, error) {
	p := pathParser{text: text, budget: b}
	path := &Path{Old: len(text) == 0 || text[0] != '$'}
	switch {
	case len(text) == 0:
		return nil, &PathError{"the path is empty", 0}
	case len(text) > maxPathBytes:
		return nil, &PathError{"the path is too long", maxPathBytes}
	case !utf8.Valid(text):
		return nil, &PathError{"the path is not UTF-8", 0}
	}
	if computed := parseProjection(text, b); computed != nil {
		return computed, nil
	}
	if !b.Legacy && len(text) > 1 && text[1] != '.' && text[1] != '[' { // a name such as $ref
		path.Old = true
	}
	switch {
	case !path.Old:
		p.pos = 1
	case text[0] != '.' && text[0] != '[':
		if !p.parseName(&path.steps, false) {
			return nil, p.err
		}
	}
	if path.Old && len(text) == 1 && text[0] == '.' {
		return path, nil
	}
	if !p.parseSteps(&path.steps) {
		return nil, p.err
	}
	if p.pos < len(text) {
		return nil, &PathError{"unexpected character", p.pos}
	}
	return path, nil
}

// parseProjection parses text as an expression, and returns nil if it is not one. The text may then still be a path whose names
// contain blanks or operators. An expression that is only a path, such as "($.a)", yields an ordinary Path.
func parseProjection(text []byte, b *Budget) *Path {
	if !bytes.ContainsAny(text, " (~") && text[0] != '-' || bytes.IndexByte(text, '$') < 0 {
		return nil
	}
	p := pathParser{text: text, budget: b, inExpression: true}
	switch e := p.parseExpression(); {
	case e == nil || p.pos < len(text) || e.literal != nil || e.relative:
		return nil
	case e.call == nil && e.test == nil:
		return &Path{steps: e.steps}
	default:
		return &Path{projection: e}
	}
}

// MayHaveCondition reports whether text contains the start of a filter, "[?", without parsing it. The match may be inside a quoted
// name.
func MayHaveCondition(text []byte) bool {
	for {
		var found bool
		if _, text, found = bytes.Cut(text, []byte("[")); !found {
			return false
		}
		if text = bytes.TrimLeft(text, " \t"); bytes.HasPrefix(text, []byte("?")) {
			return true
		}
	}
}

// IsProjection reports whether the path computes values. Such a path is evaluated with Project instead of Find.
func (p *Path) IsProjection() bool { return p.projection != nil }

// IsRoot reports whether the path selects the whole document.
func (p *Path) IsRoot() bool { return len(p.steps) == 0 && p.projection == nil }

// pathParser parses paths, conditions and expressions. Its parse methods advance pos. On an error they set err, and return false or
// nil.
type pathParser struct {
	text         []byte
	budget       *Budget
	pos          int
	nesting      int
	work         int // spent on compiling regular expressions
	err          error
	inExpression bool // in a condition or projection, blanks and operators end a name
}

// fail records an error at the current position, unless there already is one, and returns false.
func (p *pathParser) fail(message string) bool {
	if p.err == nil {
		p.err = &PathError{message, p.pos}
	}
	return false
}

func (p *pathParser) nextIs(c byte) bool { return p.pos < len(p.text) && p.text[p.pos] == c }

// accept consumes the next byte if it is c, and reports whether it was.
func (p *pathParser) accept(c byte) bool {
	if !p.nextIs(c) {
		return false
	}
	p.pos++
	return true
}

func (p *pathParser) skipBlanks() {
	for p.nextIs(' ') || p.nextIs('\t') {
		p.pos++
	}
}

// parseSteps appends steps to *list until the input does not continue the path.
func (p *pathParser) parseSteps(list *[]step) bool {
	for {
		switch {
		case p.nextIs('['):
			if !p.parseBracket(list, false) {
				return false
			}
		case p.inExpression && p.nextIs('.') && p.functionNameAt(p.pos+1) != "":
			return true
		case p.accept('.'):
			recursive := p.accept('.')
			if p.nextIs('[') {
				if !p.parseBracket(list, recursive) {
					return false
				}
			} else if !p.parseName(list, recursive) {
				return false
			}
		default:
			return true
		}
	}
}

// parseName parses an unquoted name or *, and appends the step to *list.
func (p *pathParser) parseName(list *[]step, recursive bool) bool {
	if p.accept('*') {
		*list = append(*list, step{recursive: recursive, kind: stepWildcard})
		return true
	}
	delimiters := ".["
	if p.inExpression {
		delimiters = ".[])( \t=!<>&|,~*"
	}
	n := bytes.IndexAny(p.text[p.pos:], delimiters)
	if n < 0 {
		n = len(p.text) - p.pos
	}
	if n == 0 {
		return p.fail("a name is missing")
	}
	*list = append(*list, step{recursive: recursive, kind: stepNames, names: [][]byte{p.text[p.pos : p.pos+n]}})
	p.pos += n
	return true
}

// parseBracket parses a step of the form [*], [?(…)], ['a','b'], [1,2] or [1:2:3], and appends it to *list.
func (p *pathParser) parseBracket(list *[]step, recursive bool) bool {
	p.pos++
	s := step{recursive: recursive}
	switch p.skipBlanks(); {
	case p.accept('*'):
		s.kind = stepWildcard
	case p.accept('?'):
		s.kind = stepFilter
		if s.test = p.parseCondition(); s.test == nil {
			return false
		}
	case p.nextIs('\'') || p.nextIs('"'):
		for {
			name, ok := p.parseQuoted()
			if !ok {
				return false
			}
			s.names = append(s.names, name)
			if p.skipBlanks(); !p.accept(',') {
				break
			}
			p.skipBlanks()
		}
	default:
		if !p.parseIndexesOrSlice(&s) {
			return false
		}
	}
	if p.skipBlanks(); !p.accept(']') {
		return p.fail("expected ]")
	}
	*list = append(*list, s)
	return true
}

// parseIndexesOrSlice parses a list of indexes, such as 1,2, or a slice, such as 1:2:3, into s.
func (p *pathParser) parseIndexesOrSlice(s *step) bool {
	n, ok := 0, false
	if !p.nextIs(':') {
		if n, ok = p.parseInt(); !ok {
			return false
		}
	}
	if p.skipBlanks(); !p.accept(':') {
		s.kind, s.indexes = stepIndexes, []int{n}
		for p.accept(',') {
			p.skipBlanks()
			if n, ok = p.parseInt(); !ok {
				return false
			}
			s.indexes = append(s.indexes, n)
			p.skipBlanks()
		}
		return true
	}
	s.kind, s.slice = stepSlice, sliceSelector{from: n, stride: 1}
	if p.skipBlanks(); !p.nextIs(':') && !p.nextIs(']') {
		if s.slice.to, ok = p.parseInt(); !ok {
			return false
		}
		s.slice.hasTo = true
	}
	if p.skipBlanks(); p.accept(':') {
		if p.skipBlanks(); !p.nextIs(']') {
			if s.slice.stride, ok = p.parseInt(); !ok {
				return false
			}
		}
	}
	if s.slice.stride <= 0 {
		return p.fail("the step of a slice has to be positive")
	}
	return true
}

func (p *pathParser) parseInt() (int, bool) {
	from := p.pos
	if p.nextIs('-') {
		p.pos++
	}
	for p.pos < len(p.text) && p.text[p.pos] >= '0' && p.text[p.pos] <= '9' {
		p.pos++
	}
	n, err := strconv.Atoi(string(p.text[from:p.pos]))
	if err != nil {
		return 0, p.fail("expected an integer")
	}
	return n, true
}

// parseQuoted parses a string in single or double quotes, with the escapes of JSON, and returns its contents.
func (p *pathParser) parseQuoted() ([]byte, bool) {
	quote := p.text[p.pos]
	from := p.pos + 1
	for p.pos++; p.pos < len(p.text); p.pos++ {
		switch p.text[p.pos] {
		case '\\':
			p.pos++
		case quote:
			text := p.text[from:p.pos]
			p.pos++
			if bytes.IndexByte(text, '\\') < 0 {
				return text, true
			}
			return p.unescape(text)
		}
	}
	return nil, p.fail("a string does not end")
}

// unescape decodes the escapes in the contents of a quoted string.
func (p *pathParser) unescape(text []byte) ([]byte, bool) {
	jsonParser := parser{text: make([]byte, 0, 2*len(text)+1)}
	for i := 0; i < len(text); i++ { // convert to JSON, which has only double quotes and no escape for single quotes
		switch c := text[i]; {
		case c == '\\' && text[i+1] == '\'':
		case c == '\\':
			jsonParser.text = append(jsonParser.text, c, text[i+1])
			i++
		case c == '"':
			jsonParser.text = append(jsonParser.text, '\\', c)
		default:
			jsonParser.text = append(jsonParser.text, c)
		}
	}
	jsonParser.text = append(jsonParser.text, '"')
	out, ok := jsonParser.parseEscaped(nil)
	if !ok || jsonParser.pos < len(jsonParser.text) {
		return nil, p.fail("a string has a wrong escape")
	}
	return out, true
}
