package query

import (
	"fmt"
	"math"
	"strings"

	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/text"
)

// Explain returns the lines of FT.EXPLAIN, in Redis's notation. language selects the stemmer.
func Explain(q *Query, language text.Language, b *budget.Budget) ([]string, error) {
	e := &explainer{language: language, budget: b}
	if k := q.KNN; k == nil {
		e.node(q.Filter)
	} else {
		clause := fmt.Sprintf("{K=%d nearest vectors in vector index associated with field @%s, yields distance as `%s`}", k.K, k.Field.Name, k.As)
		if _, all := q.Filter.(*All); all {
			e.line("VECTOR " + clause)
		} else {
			e.block("VECTOR {", "} => "+clause, q.Filter)
		}
	}
	return e.lines, e.err
}

type explainer struct {
	language text.Language
	budget   *budget.Budget
	lines    []string
	depth    int
	err      error
}

func (e *explainer) line(s string) {
	const stringBytes = 32
	if e.err == nil {
		e.err = e.budget.Grow(2*(2*e.depth+len(s)) + stringBytes) // the reply is a copy
		e.lines = append(e.lines, strings.Repeat("  ", e.depth)+s)
	}
}

func (e *explainer) block(begin, end string, children ...Node) {
	e.line(begin)
	e.depth++
	for _, n := range children {
		e.node(n)
	}
	e.depth--
	e.line(end)
}

func (e *explainer) list(begin, end string, items []string) {
	e.line(begin)
	for _, item := range items {
		e.line("  " + item)
	}
	e.line(end)
}

func (e *explainer) node(n Node) {
	if e.err != nil {
		return
	}
	switch n := n.(type) {
	case *All:
		e.line("<WILDCARD>")
	case *None:
		e.line("<empty>")
	case *And:
		switch {
		case n.Slop == 0 && n.InOrder:
			e.block("EXACT {", "}", n.Children...)
		case n.Slop >= 0 || n.InOrder:
			e.block("INTERSECT {", fmt.Sprintf("} => { $slop: %d; $inorder: %t; }", n.Slop, n.InOrder), n.Children...)
		default:
			e.block("INTERSECT {", "}", n.Children...)
		}
	case *Or:
		e.block("UNION {", "}", n.Children...)
	case *Not:
		e.block("NOT{", "}", n.Child)
	case *Optional:
		e.block("OPTIONAL{", "}", n.Child)
	case *Term:
		e.term(n)
	case *Tags:
		var tags []string
		for _, p := range n.Patterns {
			tags = append(tags, p.explain())
		}
		e.list("TAG:@"+n.Field.Name+" {", "}", tags)
	case *Range:
		e.line(fmt.Sprintf("NUMERIC {%s %s @%s %s %s}", explainNumber(n.Min), less(n.ExcludeMin), n.Field.Name, less(n.ExcludeMax), explainNumber(n.Max)))
	case *Radius:
		e.line(fmt.Sprintf("GEO %s:{%f,%f --> %f m}", n.Field.Name, n.Lon, n.Lat, n.Meters))
	case *Missing:
		e.line("ISMISSING{" + n.Field.Name + "}")
	case *Present:
		e.line("@" + n.Field.Name + ":<WILDCARD>")
	case *VectorRange:
		e.line(fmt.Sprintf("VECTOR {Vectors that are within %g distance radius in vector index associated with field @%s}", n.Radius, n.Field.Name))
	}
}

func (e *explainer) term(n *Term) {
	var scope, weight string
	if n.Named {
		var names []string
		for _, f := range n.Fields {
			names = append(names, f.Name)
		}
		scope = "@" + strings.Join(names, "|") + ":"
	}
	if n.Weight != 1 {
		weight = fmt.Sprintf(" => {$weight: %g;}", n.Weight)
	}
	if !n.Stem || n.Text == "" {
		e.line(scope + n.explain() + weight)
		return
	}
	stem := e.language.Stem(n.Text)
	forms := []string{scope + n.Text, scope + "+" + stem + "(expanded)"}
	if stem != n.Text {
		forms = append(forms, scope+stem+"(expanded)")
	}
	e.list(scope+"UNION {", "}"+weight, forms)
}

func (p Pattern) explain() string {
	formats := [...]string{Literal: "%s", Prefix: "PREFIX{%s*}", Suffix: "SUFFIX{*%s}", Infix: "INFIX{*%s*}", Wildcard: "WILDCARD{%s}", Fuzzy: "FUZZY{%s}"}
	if p == (Pattern{}) {
		return `""`
	}
	return fmt.Sprintf(formats[p.Kind], p.Text)
}

func less(strictly bool) string {
	if strictly {
		return "<"
	}
	return "<="
}

func explainNumber(n float64) string {
	if math.IsInf(n, 0) {
		return strings.TrimPrefix(strings.ToLower(fmt.Sprint(n)), "+")
	}
	return fmt.Sprintf("%f", n)
}
