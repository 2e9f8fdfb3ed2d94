package query

import (
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/larder-db/larder/search/schema"
)

// maxLatitude is the limit of Redis's geohashes.
const maxLatitude = 85.05112878

var metersPerUnit = map[string]float64{"m": 1, "km": 1000, "mi": 1609.34, "ft": 0.3048}

// comparisons lists longer operators before their prefixes.
var comparisons = []string{"==", "!=", "<=", ">=", "<", ">"}

// field resolves the name of a field that must have the given type. It returns nil if conditions on the field match
// nothing. Only dialect 2 treats an unknown field or another type as an error.
func (p *parser) field(name token, want schema.FieldType) *schema.Field {
	f := p.def.Field(unescape(name.text))
	switch {
	case f != nil && f.Type == want:
		if !f.NoIndex {
			return f
		}
	case p.dialect1:
	case f == nil:
		p.failAt(name, "Unknown field")
	default:
		p.failAt(name, "Expected a "+want.String()+" field")
	}
	return nil
}

// parseFieldClause consumes an operand that starts with @name.
func (p *parser) parseFieldClause() Node {
	name := p.token
	offset := p.skipSpaces(name.end)
	for _, operator := range comparisons {
		if strings.HasPrefix(p.input[offset:], operator) {
			p.previous = name
			p.seek(offset + len(operator))
			return p.parseComparison(name, operator)
		}
	}
	names := []token{p.advance()}
	for p.accept("|") && p.countNode() {
		if !p.token.isPlain(tokenWord) && p.token.kind != tokenField {
			p.syntaxError()
		}
		names = append(names, p.advance())
	}
	p.expect(":")
	switch {
	case len(names) == 1 && p.token.is("{"):
		return p.parseTags(name)
	case len(names) == 1 && p.accept("["):
		return p.parseBrackets(name)
	case len(names) == 1 && p.token.is("*"):
		if f := p.def.Field(unescape(name.text)); f != nil && f.Type != schema.Text && f.Type != schema.Vector {
			p.advance()
			return present([]*schema.Field{f})
		}
	}
	var fields []*schema.Field
	for _, name := range names {
		fields = append(fields, p.field(name, schema.Text))
	}
	outer := p.scope
	p.scope = outer.narrow(fields)
	n := p.parseExpression(p.levels.field)
	p.scope = outer
	return n
}

// present returns the node for the documents that have a value in any of the fields.
func present(fields []*schema.Field) Node {
	var nodes []Node
	for _, f := range fields {
		switch {
		case f.NoIndex:
		case f.Type == schema.Numeric:
			nodes = append(nodes, &Range{Field: f, Min: math.Inf(-1), Max: math.Inf(1)})
		default:
			nodes = append(nodes, &Present{f})
		}
	}
	if len(nodes) == 0 {
		return &None{}
	}
	return union(nodes)
}

func (p *parser) parseComparison(name token, operator string) Node {
	value := p.parseBound().value
	r := &Range{Field: p.field(name, schema.Numeric), Min: value, Max: value}
	switch operator {
	case "<", "<=":
		r.Min, r.ExcludeMax = math.Inf(-1), operator == "<"
	case ">", ">=":
		r.Max, r.ExcludeMin = math.Inf(1), operator == ">"
	}
	switch {
	case r.Field == nil:
		return &None{}
	case operator == "!=":
		return &Not{r}
	}
	return r
}

// parseBrackets consumes the rest of @name:[…]: a numeric range, a radius or a vector range.
func (p *parser) parseBrackets(name token) Node {
	if p.token.isKeyword("VECTOR_RANGE") {
		p.advance()
		return p.parseVectorRange(name)
	}
	for _, predicate := range []string{"WITHIN", "CONTAINS", "INTERSECTS", "DISJOINT"} {
		if p.token.isKeyword(predicate) {
			p.failf("GEOSHAPE queries (%s) are not supported", predicate)
		}
	}
	low := p.parseBound()
	high := low
	if !p.token.is("]") {
		high = p.parseBound()
	}
	if !p.accept("]") {
		return p.parseRadius(name, low.value, high.value)
	}
	f := p.field(name, schema.Numeric)
	if f == nil {
		return &None{}
	}
	return &Range{Field: f, Min: low.value, Max: high.value, ExcludeMin: low.exclusive, ExcludeMax: high.exclusive}
}

// parseRadius consumes the rest of @name:[lon lat radius unit].
func (p *parser) parseRadius(name token, lon, lat float64) Node {
	radius := p.parseBound().value
	unit, ok := metersPerUnit[strings.ToLower(p.parseValue())]
	p.expect("]")
	switch {
	case !ok:
		p.failf("Invalid GeoFilter unit")
	case math.Abs(lon) > 180 || math.Abs(lat) > maxLatitude:
		p.failf("Invalid GeoFilter lat/lon")
	case radius < 0:
		p.failf("Invalid GeoFilter radius")
	}
	f := p.field(name, schema.Geo)
	if f == nil {
		return &None{}
	}
	return &Radius{Field: f, Lon: lon, Lat: lat, Meters: radius * unit}
}

type bound struct {
	value     float64
	exclusive bool
}

// parseBound consumes a number or a parameter, with an optional sign, and an optional ( that excludes the value.
func (p *parser) parseBound() bound {
	b := bound{exclusive: p.accept("(")}
	negative := p.accept("-")
	t := p.token
	s := p.parseValue()
	if rest, ok := strings.CutPrefix(s, "("); ok && t.kind == tokenParam {
		s, b.exclusive = rest, true
	}
	value, err := strconv.ParseFloat(s, 64)
	if err != nil && !errors.Is(err, strconv.ErrRange) || math.IsNaN(value) {
		if t.kind == tokenParam {
			p.failf("Invalid numeric value (%s) for parameter `%s`", printable(s), printable(t.text))
		}
		p.failAt(t, "Syntax error")
	}
	b.value = value
	if negative {
		b.value = 0 - value // unlike -value, never negative zero
	}
	return b
}

// atMissing reports whether ismissing(@ follows. Elsewhere, ismissing is an ordinary word.
func (p *parser) atMissing() bool {
	if !p.token.isKeyword("ismissing") {
		return false
	}
	next := p.peek()
	return next.is("(") && p.scan(next.end).kind == tokenField
}

func (p *parser) parseMissing() Node {
	p.advance()
	p.expect("(")
	name := p.advance()
	p.expect(")")
	f := p.def.Field(unescape(name.text))
	switch {
	case f == nil && p.dialect1:
	case f == nil:
		p.failAt(name, "Unknown field")
	case !f.IndexMissing:
		p.failf("'ismissing' requires field '%s' to be defined with 'INDEXMISSING'", printable(f.Name))
	default:
		return &Missing{f}
	}
	return &None{}
}
