package query

import (
	"math"
	"strconv"
	"strings"
)

// maxWeight keeps products of weights, and the scores computed from them, finite.
const maxWeight = 1e30

// attribute is an element of =>{$name: value; …}, or an option of a KNN clause.
type attribute struct {
	name  string // in lower case
	value string
}

// parseAttributed consumes an operand and its attributes.
func (p *parser) parseAttributed() Node {
	n := p.parseOperand()
	weight := 1.0
	for _, a := range p.parseAttributes() {
		and, _ := n.(*And)
		adjustable := and != nil && !p.phrases[and]
		switch a.name {
		case "weight":
			weight = p.numberAttribute(a)
		case "slop":
			if slop := p.integerAttribute(a, -1); adjustable {
				and.Slop = slop
			}
		case "inorder":
			if inOrder := p.boolAttribute(a); adjustable {
				and.InOrder = inOrder
			}
		case "phonetic":
			if p.boolAttribute(a) {
				p.failf("$phonetic is not supported")
			}
		default:
			p.applyRangeAttribute(n, a)
		}
	}
	if weight != 1 && n != nil {
		Walk(n, func(n Node) bool {
			if term, ok := n.(*Term); ok {
				term.Weight = min(term.Weight*weight, maxWeight)
			}
			return true
		})
	}
	return n
}

// parseAttributes consumes any number of attribute lists.
func (p *parser) parseAttributes() []attribute {
	var attributes []attribute
	for p.token.is("=>") && p.peek().is("{") {
		p.advance()
		p.advance()
		for p.token.isPlain(tokenParam) && p.countNode() {
			name := strings.ToLower(p.advance().text)
			p.expect(":")
			attributes = append(attributes, attribute{name, p.parseValue()})
			if !p.accept(";") {
				break
			}
		}
		p.expect("}")
	}
	return attributes
}

func (p *parser) invalidValue(a attribute) {
	p.failf("Invalid value (%s) for `%s`", printable(a.value), a.name)
}

// numberAttribute returns a value that must be finite and not negative.
func (p *parser) numberAttribute(a attribute) float64 {
	f, err := strconv.ParseFloat(a.value, 64)
	if err != nil || f < 0 || math.IsNaN(f) || math.IsInf(f, 0) {
		p.invalidValue(a)
	}
	return f
}

// integerAttribute returns a value that must be at least low. It caps the value, so that callers can add to it.
func (p *parser) integerAttribute(a attribute, low int) int {
	n, err := strconv.Atoi(a.value)
	if err != nil || n < low {
		p.invalidValue(a)
	}
	return min(n, math.MaxInt32)
}

func (p *parser) boolAttribute(a attribute) bool {
	b, err := strconv.ParseBool(strings.ToLower(a.value))
	if err != nil {
		p.invalidValue(a)
	}
	return b
}
