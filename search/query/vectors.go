package query

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/larder-db/larder/search/schema"
)

// parseKNN consumes [KNN k @field $vector options…] and its attributes.
func (p *parser) parseKNN() *KNN {
	p.expect("[")
	if !p.token.isKeyword("KNN") {
		p.syntaxError()
	}
	p.advance()
	count := p.parseValue()
	k, err := strconv.Atoi(count)
	if err != nil || k < 0 || k > MaxK {
		p.failf("Invalid value (%s) for `K`: expected an integer from 0 to %d", printable(count), MaxK)
	}
	if p.token.kind != tokenField {
		p.syntaxError()
	}
	name := p.advance()
	f := p.field(name, schema.Vector)
	if f == nil {
		p.failAt(name, "Expected a VECTOR field")
		return nil
	}
	knn := &KNN{Field: f, Vector: p.parseVector(f), K: k, EFRuntime: f.EFRuntime, As: "__" + f.Name + "_score"}
	for p.token.isPlain(tokenWord) && p.countNode() {
		option := strings.ToLower(p.advance().text)
		p.applyKNNAttribute(knn, attribute{option, p.parseValue()})
	}
	p.expect("]")
	for _, a := range p.parseAttributes() {
		p.applyKNNAttribute(knn, a)
	}
	return knn
}

// parseVectorRange consumes the rest of @name:[VECTOR_RANGE radius $vector].
func (p *parser) parseVectorRange(name token) Node {
	radius := p.parseBound().value
	if radius < 0 {
		p.failf("Error parsing vector similarity query: negative radius (%g) given in a range query", radius)
	}
	f := p.field(name, schema.Vector)
	blob := p.parseVector(f)
	p.expect("]")
	if f == nil {
		return &None{}
	}
	return &VectorRange{Field: f, Vector: blob, Radius: radius, Epsilon: f.Epsilon}
}

// parseVector consumes a parameter that holds a vector for f. It does not check the size if f is nil.
func (p *parser) parseVector(f *schema.Field) []byte {
	if !p.token.isPlain(tokenParam) {
		p.syntaxError()
		return nil
	}
	blob := p.param(p.advance())
	if f == nil {
		return blob
	}
	if err := CheckVector(f, blob); err != nil {
		p.failf("%w", err)
	}
	return blob
}

// CheckVector returns an error unless blob has the size of a vector of f.
func CheckVector(f *schema.Field, blob []byte) error {
	if want := f.Vector.Bytes(); len(blob) != want {
		//lint:ignore ST1005 Redis's text
		return fmt.Errorf("Error parsing vector similarity query: query vector blob size (%d) does not match index's expected size (%d).", len(blob), want)
	}
	return nil
}

func (p *parser) applyKNNAttribute(knn *KNN, a attribute) {
	switch a.name {
	case "as", "yield_distance_as":
		knn.As = p.distanceName(a)
	case "ef_runtime":
		knn.EFRuntime = p.integerAttribute(a, 1)
	case "hybrid_policy":
		knn.Exact = p.isExactPolicy(a)
	default:
		p.checkVectorHint(a)
	}
}

// applyRangeAttribute applies an attribute that only a vector range can have.
func (p *parser) applyRangeAttribute(n Node, a attribute) {
	r, ok := n.(*VectorRange)
	if _, none := n.(*None); none { // possibly a range on a field that is not indexed
		r, ok = &VectorRange{}, true
	}
	switch {
	case !ok:
		p.failf("Invalid attribute %s", printable(a.name))
	case a.name == "yield_distance_as":
		r.As = p.distanceName(a)
	case a.name == "epsilon":
		r.Epsilon = p.numberAttribute(a)
	default:
		p.checkVectorHint(a)
	}
}

// checkVectorHint validates an option that has no effect on this kind of vector query.
func (p *parser) checkVectorHint(a attribute) {
	switch a.name {
	case "batch_size", "ef_runtime":
		p.integerAttribute(a, 1)
	case "epsilon", "shard_k_ratio", "weight":
		p.numberAttribute(a)
	case "hybrid_policy":
		p.isExactPolicy(a)
	default:
		p.failf("Error parsing vector similarity parameters: Invalid option `%s`", printable(strings.ToUpper(a.name)))
	}
}

func (p *parser) isExactPolicy(a attribute) bool {
	exact := strings.EqualFold(a.value, "ADHOC_BF")
	if !exact && !strings.EqualFold(a.value, "BATCHES") {
		p.invalidValue(a)
	}
	return exact
}

func (p *parser) distanceName(a attribute) string {
	if a.value == "" || len(a.value) > schema.MaxNameBytes {
		p.invalidValue(a)
	}
	return a.value
}
