package document

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"unicode/utf8"
)

// A Path selects places of a document. JSONPath begins with $, and selects any number of places. An older path begins with a dot or a name, and
// commands answer with one place alone.
type Path struct {
	Old        bool
	steps      []step
	projection *expression // instead of steps; see ParseQuery
}

// step selects some of a container's children.
type step struct {
	deep  bool // of all containers below, too
	kind  stepKind
	names [][]byte
	index []int
	slice slice
	test  *condition
}

type stepKind uint8

const (
	byName stepKind = iota
	byIndex
	bySlice
	all
	byTest
)

// slice is from:to:by; has says which of them are there.
type slice struct {
	from, to, by int
	hasTo        bool
}

// A PathError says what is wrong with a path, and where.
type PathError struct {
	What string
	At   int
}

func (e *PathError) Error() string { return fmt.Sprintf("path error: %s at byte %d", e.What, e.At+1) }

// Limits of a path.
const (
	mostPath  = 64 << 10 // bytes
	mostTests = 64       // conditions and parentheses within one another
)

// ErrProjection says that a path computes values where it has to select places.
var ErrProjection = errors.New("only JSON.GET, JSON.MGET and JSON.RESP take a path that computes values")

// ParsePath reads a path that selects places.
func ParsePath(text []byte) (*Path, error) { return (&Budget{Legacy: true}).ParsePath(text) }

// ParsePath is the function ParsePath within a budget.
func (b *Budget) ParsePath(text []byte) (*Path, error) {
	path, err := b.ParseQuery(text)
	if err == nil && path.IsProjection() {
		return nil, ErrProjection
	}
	return path, err
}

// ParseQuery reads a path that may also be a projection: an expression such as "$.a + 1", which computes values.
func ParseQuery(text []byte) (*Path, error) { return (&Budget{Legacy: true}).ParseQuery(text) }

// ParseQuery is the function ParseQuery within a budget.
func (b *Budget) ParseQuery(text []byte) (*Path, error) {
	p := pathParser{text: text, budget: b}
	path := &Path{Old: len(text) == 0 || text[0] != '$'}
	switch {
	case len(text) == 0:
		return nil, &PathError{"the path is empty", 0}
	case len(text) > mostPath:
		return nil, &PathError{"the path is too long", mostPath}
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
		p.at = 1
	case text[0] != '.' && text[0] != '[':
		if !p.name(&path.steps, false) {
			return nil, p.err
		}
	}
	if path.Old && len(text) == 1 && text[0] == '.' {
		return path, nil
	}
	if !p.steps(&path.steps) {
		return nil, p.err
	}
	if p.at < len(text) {
		return nil, &PathError{"unexpected character", p.at}
	}
	return path, nil
}

// parseProjection returns nil if the text is not an expression. It may still be a path then, in which names have blanks or operators.
func parseProjection(text []byte, b *Budget) *Path {
	if !bytes.ContainsAny(text, " (~") && text[0] != '-' || bytes.IndexByte(text, '$') < 0 {
		return nil
	}
	p := pathParser{text: text, budget: b, inside: true}
	switch e := p.expression(); {
	case e == nil || p.at < len(text) || e.literal != nil || e.here:
		return nil
	case e.call == nil && e.test == nil:
		return &Path{steps: e.steps}
	default:
		return &Path{projection: e}
	}
}

// MayHaveCondition reports whether a path has the beginning of a condition, without parsing it. That may also be part of a quoted name.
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

// IsProjection says whether the path computes values. Then Project takes the place of Find.
func (p *Path) IsProjection() bool { return p.projection != nil }

// IsRoot says whether the path is the whole document.
func (p *Path) IsRoot() bool { return len(p.steps) == 0 && p.projection == nil }

type pathParser struct {
	text   []byte
	budget *Budget
	at     int
	nested int
	work   int // of compiling regular expressions
	err    error
	inside bool // of a condition or projection, where blanks and operators end a name
}

func (p *pathParser) fail(what string) bool {
	if p.err == nil {
		p.err = &PathError{what, p.at}
	}
	return false
}

func (p *pathParser) is(c byte) bool { return p.at < len(p.text) && p.text[p.at] == c }

func (p *pathParser) take(c byte) bool {
	if !p.is(c) {
		return false
	}
	p.at++
	return true
}

func (p *pathParser) blanks() {
	for p.is(' ') || p.is('\t') {
		p.at++
	}
}

// steps reads steps until something else comes.
func (p *pathParser) steps(list *[]step) bool {
	for {
		switch {
		case p.is('['):
			if !p.bracket(list, false) {
				return false
			}
		case p.inside && p.is('.') && p.functionAt(p.at+1) != "":
			return true
		case p.take('.'):
			deep := p.take('.')
			if p.is('[') {
				if !p.bracket(list, deep) {
					return false
				}
			} else if !p.name(list, deep) {
				return false
			}
		default:
			return true
		}
	}
}

// name reads a name without quotation marks, or *.
func (p *pathParser) name(list *[]step, deep bool) bool {
	if p.take('*') {
		*list = append(*list, step{deep: deep, kind: all})
		return true
	}
	ends := ".["
	if p.inside {
		ends = ".[])( \t=!<>&|,~*"
	}
	n := bytes.IndexAny(p.text[p.at:], ends)
	if n < 0 {
		n = len(p.text) - p.at
	}
	if n == 0 {
		return p.fail("a name is missing")
	}
	*list = append(*list, step{deep: deep, kind: byName, names: [][]byte{p.text[p.at : p.at+n]}})
	p.at += n
	return true
}

// bracket reads [*], [?(…)], ['a','b'], [1,2] and [1:2:3].
func (p *pathParser) bracket(list *[]step, deep bool) bool {
	p.at++
	s := step{deep: deep}
	switch p.blanks(); {
	case p.take('*'):
		s.kind = all
	case p.take('?'):
		s.kind = byTest
		if s.test = p.condition(); s.test == nil {
			return false
		}
	case p.is('\'') || p.is('"'):
		for {
			name, ok := p.quoted()
			if !ok {
				return false
			}
			s.names = append(s.names, name)
			if p.blanks(); !p.take(',') {
				break
			}
			p.blanks()
		}
	default:
		if !p.numbers(&s) {
			return false
		}
	}
	if p.blanks(); !p.take(']') {
		return p.fail("expected ]")
	}
	*list = append(*list, s)
	return true
}

func (p *pathParser) numbers(s *step) bool {
	n, ok := 0, false
	if !p.is(':') {
		if n, ok = p.integer(); !ok {
			return false
		}
	}
	if p.blanks(); !p.take(':') {
		s.kind, s.index = byIndex, []int{n}
		for p.take(',') {
			p.blanks()
			if n, ok = p.integer(); !ok {
				return false
			}
			s.index = append(s.index, n)
			p.blanks()
		}
		return true
	}
	s.kind, s.slice = bySlice, slice{from: n, by: 1}
	if p.blanks(); !p.is(':') && !p.is(']') {
		if s.slice.to, ok = p.integer(); !ok {
			return false
		}
		s.slice.hasTo = true
	}
	if p.blanks(); p.take(':') {
		if p.blanks(); !p.is(']') {
			if s.slice.by, ok = p.integer(); !ok {
				return false
			}
		}
	}
	if s.slice.by <= 0 {
		return p.fail("the step of a slice has to be positive")
	}
	return true
}

func (p *pathParser) integer() (int, bool) {
	from := p.at
	if p.is('-') {
		p.at++
	}
	for p.at < len(p.text) && p.text[p.at] >= '0' && p.text[p.at] <= '9' {
		p.at++
	}
	n, err := strconv.Atoi(string(p.text[from:p.at]))
	if err != nil {
		return 0, p.fail("expected an integer")
	}
	return n, true
}

// quoted reads a string between quotation marks of either kind, with the escapes of JSON.
func (p *pathParser) quoted() ([]byte, bool) {
	mark := p.text[p.at]
	from := p.at + 1
	for p.at++; p.at < len(p.text); p.at++ {
		switch p.text[p.at] {
		case '\\':
			p.at++
		case mark:
			text := p.text[from:p.at]
			p.at++
			if bytes.IndexByte(text, '\\') < 0 {
				return text, true
			}
			return p.unescaped(text)
		}
	}
	return nil, p.fail("a string does not end")
}

func (p *pathParser) unescaped(text []byte) ([]byte, bool) {
	in := parser{text: make([]byte, 0, 2*len(text)+1)}
	for i := 0; i < len(text); i++ { // JSON has quotation marks of one kind, and no escape for the other
		switch c := text[i]; {
		case c == '\\' && text[i+1] == '\'':
		case c == '\\':
			in.text = append(in.text, c, text[i+1])
			i++
		case c == '"':
			in.text = append(in.text, '\\', c)
		default:
			in.text = append(in.text, c)
		}
	}
	in.text = append(in.text, '"')
	out, ok := in.escaped(nil)
	if !ok || in.at < len(in.text) {
		return nil, p.fail("a string has a wrong escape")
	}
	return out, true
}
