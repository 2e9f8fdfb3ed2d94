package aggregate

import (
	"math"
	"strconv"
	"strings"
)

// exprParser parses the expression of an APPLY or a FILTER by precedence climbing.
type exprParser struct {
	lexer lexer
	token token // the next token
	depth int

	properties []string     // that the expression reads
	params     []*paramExpr // that the expression reads
}

func (p *exprParser) parse() (expr, error) {
	p.advance()
	e, err := p.parseBinary(orPrecedence)
	if err == nil && p.token.kind != endToken {
		return nil, syntaxError(p.token, nil)
	}
	return e, err
}

// advance consumes the next token and returns it.
func (p *exprParser) advance() token {
	t := p.token
	p.token = p.lexer.next()
	return t
}

// accept consumes the next token if it is the given operator, and reports whether it did.
func (p *exprParser) accept(operator string) bool {
	if p.token.text != operator {
		return false
	}
	p.advance()
	return true
}

// syntaxError returns the error for a token. reason may be nil.
func syntaxError(t token, reason error) error {
	if reason == nil {
		return errorf("Syntax error at offset %d near '%s'", t.offset, t.text)
	}
	return errorf("Syntax error at offset %d near '%s': %w", t.offset, t.text, reason)
}

// parseBinary parses operands that are joined by operators of at least the given precedence. All recursion of the parser
// passes through it.
func (p *exprParser) parseBinary(minPrecedence int) (expr, error) {
	p.depth++
	defer func() { p.depth-- }()
	if p.depth > MaxExpressionDepth {
		return nil, syntaxError(p.token, errorf("an expression may nest at most %d levels deep", MaxExpressionDepth))
	}
	first, err := p.parseOperand()
	if err != nil {
		return nil, err
	}
	var links []chainLink
	for {
		op := binaryOperators[p.token.text]
		if op.precedence < minPrecedence {
			break
		}
		if op.precedence == comparePrecedence && len(links) > 0 && links[len(links)-1].op.precedence == comparePrecedence {
			return nil, syntaxError(p.token, nil) // comparisons do not associate
		}
		p.advance()
		rightPrecedence := min(op.precedence+1, powerPrecedence) // only ^ associates to the right
		right, err := p.parseBinary(rightPrecedence)
		if err != nil {
			return nil, err
		}
		links = append(links, chainLink{op, right})
	}
	if len(links) == 0 {
		return first, nil
	}
	return &chainExpr{first, links}, nil
}

func (p *exprParser) parseOperand() (expr, error) {
	t := p.advance()
	switch t.kind {
	case numberToken:
		f, _ := strconv.ParseFloat(t.text, 64) // the only possible error is an overflow, which returns infinity
		return &literalExpr{NumberValue(f)}, nil
	case stringToken:
		return &literalExpr{StringValue(unescape(t.text[1 : len(t.text)-1]))}, nil
	case propertyToken:
		name := unescape(t.text[1:])
		p.properties = append(p.properties, name)
		return &propertyExpr{name}, nil
	case paramToken:
		param := &paramExpr{name: unescape(t.text[1:])}
		p.params = append(p.params, param)
		return param, nil
	case symbolToken:
		return p.parseSymbol(t)
	}
	switch t.text {
	case "(":
		e, err := p.parseBinary(orPrecedence)
		if err == nil && !p.accept(")") {
			return nil, syntaxError(p.token, nil)
		}
		return e, err
	case "!":
		operand, err := p.parseBinary(comparePrecedence)
		return &notExpr{operand}, err
	case "-", "+":
		operand, err := p.parseBinary(signPrecedence)
		return &chainExpr{&literalExpr{NumberValue(0)}, []chainLink{{binaryOperators[t.text], operand}}}, err
	}
	return nil, syntaxError(t, nil)
}

// parseSymbol parses a constant or a call, after its name.
func (p *exprParser) parseSymbol(name token) (expr, error) {
	if !p.accept("(") {
		switch {
		case name.text == "NULL":
			return &literalExpr{}, nil
		case strings.EqualFold(name.text, "inf"):
			return &literalExpr{NumberValue(math.Inf(1))}, nil
		}
		return nil, syntaxError(name, errorf("Unknown symbol '%s'", name.text))
	}
	var args []expr
	for !p.accept(")") {
		if len(args) > 0 && !p.accept(",") {
			return nil, syntaxError(p.token, nil)
		}
		arg, err := p.parseBinary(orPrecedence)
		if err != nil {
			return nil, err
		}
		args = append(args, arg)
	}
	call, err := newCall(name.text, args)
	if err != nil {
		return nil, syntaxError(name, err)
	}
	return call, nil
}
