package query

import (
	"fmt"
	"strings"
)

// format prints a query compactly. It omits the fields of a term that searches all text fields of testIndex.
func format(q *Query) string {
	s := formatNode(q.Filter)
	if k := q.KNN; k != nil {
		s += fmt.Sprintf(" knn(%d %s ef=%d exact=%v as=%s)", k.K, k.Field.Name, k.EFRuntime, k.Exact, k.As)
	}
	return s
}

func formatNode(n Node) string {
	switch n := n.(type) {
	case *All:
		return "ALL"
	case *None:
		return "NONE"
	case *And:
		s := "(" + join(n.Children, formatNode, " ") + ")"
		if n.Slop >= 0 {
			s += fmt.Sprint("/", n.Slop)
		}
		return s + when(n.InOrder, ">")
	case *Or:
		return "(" + join(n.Children, formatNode, " | ") + ")"
	case *Not:
		return "-" + formatNode(n.Child)
	case *Optional:
		return "~" + formatNode(n.Child)
	case *Term:
		var names []string
		for _, f := range n.Fields {
			names = append(names, f.Name)
		}
		return when(len(names) < 3, strings.Join(names, ",")+":") + when(n.Kind == Literal && !n.Stem, "=") +
			formatPattern(n.Pattern) + when(n.Weight != 1, fmt.Sprint("^", n.Weight))
	case *Tags:
		return n.Field.Name + "{" + join(n.Patterns, formatPattern, ";") + "}"
	case *Range:
		return fmt.Sprintf("%s[%s%v %s%v]", n.Field.Name, when(n.ExcludeMin, "("), n.Min, when(n.ExcludeMax, "("), n.Max)
	case *Radius:
		return fmt.Sprintf("%s[%v %v %vm]", n.Field.Name, n.Lon, n.Lat, n.Meters)
	case *Missing:
		return "missing(" + n.Field.Name + ")"
	case *VectorRange:
		return fmt.Sprintf("range(%s %v eps=%v as=%s)", n.Field.Name, n.Radius, n.Epsilon, n.As)
	}
	panic(fmt.Sprintf("unexpected node %#v", n))
}

func formatPattern(p Pattern) string {
	if p.Kind == Literal {
		return p.Text
	}
	names := [...]string{Prefix: "prefix", Suffix: "suffix", Infix: "infix", Wildcard: "wild", Fuzzy: fmt.Sprint("fuzzy", p.Distance)}
	return names[p.Kind] + "<" + p.Text + ">"
}

func join[T any](values []T, format func(T) string, separator string) string {
	var parts []string
	for _, value := range values {
		parts = append(parts, format(value))
	}
	return strings.Join(parts, separator)
}

func when(condition bool, s string) string {
	if condition {
		return s
	}
	return ""
}
