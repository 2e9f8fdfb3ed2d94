package query

import (
	"fmt"
	"strings"

	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/schema"
)

// The limits of a query.
const (
	MaxLength        = 1 << 20 // bytes of the query, plus those of each use of a parameter that is not a vector
	MaxDepth         = 256     // nested parentheses and operators
	MaxNodes         = 1 << 16 // words, tags, field names, operators and attributes
	MaxK             = 1_000_000
	MaxWildcardBytes = 1024
	MinAffixBytes    = 2 // a shorter prefix, suffix or infix matches nothing, as with Redis's MINPREFIX
)

// Options are the arguments of a command that affect the meaning of its query.
type Options struct {
	Dialect     int // 2 and above select dialect 2, all other values dialect 1
	Params      map[string][]byte
	Verbatim    bool            // do not stem
	NoStopWords bool            // keep stop words in the query
	InFields    []*schema.Field // if not empty, words match only in these fields
	Slop        int             // -1 for no limit; note that the zero value requires adjacent words
	InOrder     bool
	Budget      *budget.Budget // if not nil, it is charged for the parsed query
}

// nodeBytes is the approximate memory of an element of a query, including the state of its evaluation.
const nodeBytes = 200

// parser is a precedence-climbing parser. It keeps the first error, and sees the end of the input after one.
//
// Its methods return a nil Node for an expression that consists of stop words, which the enclosing operator omits.
type parser struct {
	lexer
	def     *schema.Definition
	options Options
	levels  *precedence

	token    token // the next token
	previous token
	scope    *textScope
	phrases  map[*And]bool // exact phrases, which $slop and $inorder do not affect
	depth    int
	nodes    int
	length   int // see MaxLength
	err      error
}

// precedence has the binding strengths of a dialect. An operator's operand extends over the following operators of a
// higher level. Intersection has no symbol, so its level depends on the first token of its right side.
type precedence struct {
	or, optional, not, field int

	andRight                           int // the level of the right side of an intersection
	and, andTilde, andQuoted, andMinus int // the level of an intersection before other tokens, ~, " and -
}

var (
	// In dialect 1, | binds more tightly than intersection and field names, and - and ~ extend far to the right.
	dialect1 = precedence{andTilde: 1, optional: 1, andQuoted: 2, andMinus: 3, not: 3, and: 4, andRight: 4, field: 4, or: 5}
	dialect2 = precedence{or: 1, and: 2, andTilde: 2, andQuoted: 2, andMinus: 2, andRight: 2, optional: 3, not: 3, field: 3}
)

// Parse parses a query for an index. Vectors in the result share memory with o.Params. Errors have no error code.
//
// Parse accepts some queries that Redis rejects, such as parameters and KNN in dialect 1.
func Parse(text string, def *schema.Definition, o Options) (*Query, error) {
	if len(text) > MaxLength {
		return nil, fmt.Errorf("the query is longer than %d bytes", MaxLength)
	}
	p := &parser{lexer: lexer{text, o.Dialect < 2}, def: def, options: o, levels: &dialect2, length: len(text)}
	if p.dialect1 {
		p.levels = &dialect1
	}
	p.scope = rootScope(def, o.InFields)
	p.advance()

	q := &Query{}
	if p.token.kind != tokenEnd {
		q.Filter = p.parseExpression(0)
	}
	if p.accept("=>") {
		q.KNN = p.parseKNN()
	}
	if p.token.kind != tokenEnd {
		p.syntaxError()
	}
	switch {
	case p.err != nil:
		return nil, p.err
	case q.Filter == nil && q.KNN != nil:
		q.Filter = &All{} // as in Redis, the stop words vanish and leave the KNN clause
	case q.Filter == nil:
		q.Filter = &None{}
	}
	return q, nil
}

// advance consumes and returns the next token.
func (p *parser) advance() token {
	p.previous = p.token
	p.seek(p.token.end)
	return p.previous
}

// seek continues with the first token at or after an offset.
func (p *parser) seek(offset int) {
	if p.err == nil {
		p.token = p.scan(offset)
	}
}

func (p *parser) peek() token { return p.scan(p.token.end) }

func (p *parser) accept(symbol string) bool {
	if !p.token.is(symbol) {
		return false
	}
	p.advance()
	return true
}

func (p *parser) expect(symbol string) {
	if !p.accept(symbol) {
		p.syntaxError()
	}
}

// failf records an error. Many texts are Redis's, which clients may match.
func (p *parser) failf(format string, values ...any) {
	if p.err == nil {
		p.err = fmt.Errorf(format, values...)
	}
	p.token = token{start: len(p.input), end: len(p.input)}
}

func (p *parser) failAt(t token, problem string) {
	p.failf("%s at offset %d near %s", problem, t.start, printable(t.text))
}

// syntaxError rejects the next token, or the last one at the end of the input.
func (p *parser) syntaxError() {
	t := p.token
	if t.kind == tokenEnd {
		t = p.previous
	}
	p.failAt(t, "Syntax error")
}

// printable shortens a part of a query and replaces its control characters, for use in an error.
func printable(s string) string {
	return strings.Map(func(r rune) rune { return max(r, ' ') }, fmt.Sprintf("%.64s", s))
}

// countNode accounts for one element of the query, and reports whether parsing may continue.
func (p *parser) countNode() bool {
	p.nodes++
	if p.nodes > MaxNodes {
		p.failf("the query has more than %d terms and operators", MaxNodes)
	}
	if b := p.options.Budget; b != nil && p.err == nil {
		if err := b.Grow(nodeBytes); err != nil {
			p.failf("%w", err)
		}
	}
	return p.err == nil
}

// param returns the value of the parameter that t names.
func (p *parser) param(t token) []byte {
	value, ok := p.options.Params[unescape(t.text)]
	if !ok {
		p.failf("No such parameter `%s`", printable(t.text))
	}
	return value
}

// value returns the value of a parameter, or the unescaped text of another token.
func (p *parser) value(t token) string {
	if t.kind != tokenParam {
		return unescape(t.text)
	}
	value := p.param(t)
	p.length += len(value)
	if p.length > MaxLength {
		p.failf("the query is longer than %d bytes with its parameters", MaxLength)
		return ""
	}
	return string(value)
}

// literal returns the unescaped text of a word or tag. As in Redis, escapes are also removed from a parameter.
func (p *parser) literal(t token) string {
	if t.kind == tokenParam {
		return unescape(p.value(t))
	}
	return p.value(t)
}

// parseValue consumes a word, a number, quoted text or a parameter, and returns its value.
func (p *parser) parseValue() string {
	if !p.token.isPlain(tokenWord) && !p.token.isPlain(tokenQuoted) && !p.token.isPlain(tokenParam) {
		p.syntaxError()
		return ""
	}
	return p.value(p.advance())
}

// parseExpression consumes an operand and the following operators whose level is above the given one.
func (p *parser) parseExpression(level int) Node {
	p.depth++
	defer func() { p.depth-- }()
	if p.depth > MaxDepth {
		p.failf("the query is nested more than %d levels deep", MaxDepth)
		return nil
	}
	n := p.parseAttributed()
	for {
		operands := []Node{n}
		switch {
		case p.token.is("|") && p.levels.or > level:
			for p.accept("|") {
				operands = append(operands, p.parseExpression(p.levels.or))
			}
			n = union(operands)
		case p.intersectionLevel() > level:
			for p.intersectionLevel() > level {
				operands = append(operands, p.parseExpression(p.levels.andRight))
			}
			n = p.intersection(operands)
		default:
			return n
		}
	}
}

// intersectionLevel returns the level of an intersection with the operand that starts at the next token, or 0 if no
// operand starts there.
func (p *parser) intersectionLevel() int {
	switch t := p.token; {
	case t.is("~"):
		return p.levels.andTilde
	case t.is("-"):
		return p.levels.andMinus
	case t.kind == tokenQuoted:
		return p.levels.andQuoted
	case t.is("("), t.is("%"), t.is("*"), t.kind != tokenSymbol && t.kind != tokenEnd:
		return p.levels.and
	}
	return 0
}

func (p *parser) parseOperand() Node {
	if !p.countNode() {
		return nil
	}
	switch {
	case p.accept("("):
		n := p.parseExpression(0)
		p.expect(")")
		return n
	case p.accept("-"):
		if child := p.parseExpression(p.levels.not); child != nil {
			return &Not{child}
		}
		return nil
	case p.accept("~"):
		if child := p.parseExpression(p.levels.optional); child != nil {
			return &Optional{child}
		}
		return nil
	case p.accept("*"):
		if p.scope.named {
			return present(p.scope.fields)
		}
		return &All{}
	case p.token.kind == tokenField:
		return p.parseFieldClause()
	case p.atMissing():
		return p.parseMissing()
	}
	return p.parseText()
}

func union(operands []Node) Node {
	children := operands[:0]
	for _, n := range operands {
		if n != nil {
			children = append(children, n)
		}
	}
	switch len(children) {
	case 0:
		return nil
	case 1:
		return children[0]
	}
	return &Or{children}
}

func (p *parser) intersection(operands []Node) Node {
	var all Node
	children := operands[:0]
	for _, n := range operands {
		if _, ok := n.(*All); ok {
			all = n
		} else if n != nil {
			children = append(children, n)
		}
	}
	switch len(children) {
	case 0:
		return all
	case 1:
		return children[0]
	}
	and := &And{Children: children, Slop: -1}
	// SLOP and INORDER apply to the whole query, but positions in different fields cannot be compared.
	if (p.options.Slop >= 0 || p.options.InOrder) && shareField(children) {
		and.Slop, and.InOrder = max(p.options.Slop, -1), p.options.InOrder
	}
	return and
}
