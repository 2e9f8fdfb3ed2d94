package replica

import (
	"fmt"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/value/geo"
	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/text"
)

// condition is a generated query, with a function that evaluates it directly.
type condition struct {
	text    string
	matches func(d *modelDoc) bool
	terms   []*modelTerm // that add to the score
}

// modelTerm is a word or a pattern in a query.
type modelTerm struct {
	fields    []string
	accepts   func(field, word string) bool
	isPattern bool // each word that it accepts is scored separately
	stemmed   bool
	weight    float64
}

// generator makes the conditions of one query.
type generator struct {
	*rand.Rand
	index    *modelIndex
	verbatim bool
	params   map[string][]byte
}

func (g *generator) param(value []byte) string {
	name := fmt.Sprint("p", len(g.params))
	g.params[name] = value
	return "$" + name
}

var stems = map[string]string{}

func stem(word string) string {
	if _, ok := stems[word]; !ok {
		stems[word] = text.English.Stem(word)
	}
	return stems[word]
}

func editDistance(a, b []rune) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range a {
		diagonal := row[0]
		row[0] = i + 1
		for j := range b {
			if a[i] != b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

// glob returns a prefix, suffix, infix or wildcard pattern that is derived from a word.
func (g *generator) glob(word string) (query string, accepts func(string) bool) {
	runes := []rune(word)
	head, tail := string(runes[:2+g.IntN(len(runes)-1)]), string(runes[g.IntN(len(runes)-1):])
	pattern := pick(g.Rand, head+"*", "*"+tail, "*"+tail+"*", "?"+string(runes[1:]), string(runes[:1])+"*"+tail[len(tail)-1:]+"*?")
	if query = pattern; strings.Contains(pattern, "?") {
		query = "w'" + pattern + "'"
	}
	return query, func(s string) bool {
		ok, _ := path.Match(pattern, s[:min(len(s), 1024)]) // patterns see only the start of a long tag
		return ok
	}
}

// term returns a word or pattern, without its fields. Only an exact word may be quoted.
func (g *generator) term(fields []string, exact bool) (string, *modelTerm) {
	word := pickSkewed(g.Rand, vocabulary...)
	t := &modelTerm{fields: fields, weight: 1}
	switch n := g.IntN(8); {
	case exact || n > 2:
		t.stemmed = !exact && !g.verbatim
		t.accepts = func(field, w string) bool {
			return w == word || t.stemmed && g.index.stems(field) && stem(w) == stem(word)
		}
		return word, t
	case n == 0:
		limit := 1 + g.IntN(3)
		t.isPattern, t.accepts = true, func(_, w string) bool { return editDistance([]rune(w), []rune(word)) <= limit }
		return strings.Repeat("%", limit) + word + strings.Repeat("%", limit), t
	}
	query, accepts := g.glob(word)
	t.isPattern, t.accepts = true, func(_, w string) bool { return accepts(w) }
	return query, t
}

// hasSequence reports whether the terms occur in words, with at most slop other words among them. chosen has the positions
// of the preceding terms.
func hasSequence(field string, words []string, terms []*modelTerm, chosen []int, slop int, inOrder bool) bool {
	if len(chosen) == len(terms) {
		return slop < 0 || slices.Max(chosen)-slices.Min(chosen)+1-len(chosen) <= slop
	}
	for i, word := range words {
		ordered := !inOrder || len(chosen) == 0 || i > chosen[len(chosen)-1]
		if ordered && terms[len(chosen)].accepts(field, word) && hasSequence(field, words, terms, append(chosen, i), slop, inOrder) {
			return true
		}
	}
	return false
}

// words returns a condition on text: a term, a phrase, or terms with a slop or an order.
func (g *generator) words() condition {
	fields, scope := textFields, ""
	if g.IntN(2) == 0 {
		fields = pick(g.Rand, textFields[:1], textFields[1:2], textFields[2:], textFields[1:])
		scope = "@" + strings.Join(fields, "|") + ":"
	}
	n, quoted := pick(g.Rand, 1, 1, 1, 2, 2, 3), g.IntN(4) == 0
	var c condition
	var parts []string
	for range n {
		part, t := g.term(fields, quoted)
		parts, c.terms = append(parts, part), append(c.terms, t)
	}
	slop, inOrder := 0, true
	switch {
	case quoted:
		c.text = `"` + strings.Join(parts, pick(g.Rand, " ", " the ")) + `"`
	case n == 1:
		c.terms[0].weight = pick(g.Rand, 1, 0.5, 3)
		c.text = fmt.Sprintf("(%s)=>{$weight: %v}", parts[0], c.terms[0].weight)
	default:
		slop = g.IntN(4) - 1
		inOrder = slop < 0 || g.IntN(2) == 0
		c.text = fmt.Sprintf("(%s)=>{$slop: %d; $inorder: %t}", strings.Join(parts, " "), slop, inOrder)
	}
	terms := c.terms
	c.text = scope + "(" + c.text + ")"
	c.matches = func(d *modelDoc) bool {
		return slices.ContainsFunc(fields, func(field string) bool {
			return slices.ContainsFunc(d.words[field], func(words []string) bool { return hasSequence(field, words, terms, nil, slop, inOrder) })
		})
	}
	return c
}

func (g *generator) tags() condition {
	field := pick(g.Rand, tagFields...)
	var parts []string
	var tests []func(string) bool
	for range 1 + g.IntN(2) {
		tag := pickSkewed(g.Rand, tagValues...)
		part := g.param([]byte(tag))
		if field == "tags" {
			tag = strings.ToLower(tag)
		}
		test := func(s string) bool { return s == tag }
		switch n := g.IntN(6); {
		case n == 0 || tag == "" && field == "label":
			part, test = g.glob(pick(g.Rand, "red", "green"))
		case n == 1:
			prefix := pick(g.Rand, "re\x00", "re\x00\x00", "zz")
			part, test = g.param([]byte(prefix))+"*", func(s string) bool { return strings.HasPrefix(s, prefix) }
		}
		parts, tests = append(parts, part), append(tests, test)
	}
	return condition{text: "@" + field + ":{" + strings.Join(parts, " | ") + "}", matches: func(d *modelDoc) bool {
		return slices.ContainsFunc(tests, func(test func(string) bool) bool { return slices.ContainsFunc(d.tags[field], test) })
	}}
}

func (g *generator) numberRange() (RangeFilter, condition) {
	f := RangeFilter{Field: pick(g.Rand, numberFields...), ExcludeMin: g.IntN(3) == 0, ExcludeMax: g.IntN(3) == 0}
	f.Min, _ = strconv.ParseFloat(randomNumber(g.Rand), 64)
	f.Max, _ = strconv.ParseFloat(randomNumber(g.Rand), 64)
	if f.Min > f.Max && g.IntN(8) > 0 {
		f.Min, f.Max = f.Max, f.Min
	}
	bound := func(n float64, exclude bool) string {
		return map[bool]string{true: "("}[exclude] + g.param(fmt.Append(nil, n))
	}
	return f, condition{text: fmt.Sprintf("@%s:[%s %s]", f.Field, bound(f.Min, f.ExcludeMin), bound(f.Max, f.ExcludeMax)), matches: func(d *modelDoc) bool {
		return slices.ContainsFunc(d.numbers[f.Field], func(n float64) bool {
			return n >= f.Min && n <= f.Max && !(f.ExcludeMin && n == f.Min) && !(f.ExcludeMax && n == f.Max)
		})
	}}
}

func (g *generator) circle() (CircleFilter, condition) {
	f := CircleFilter{Field: "place", Meters: pick(g.Rand, 0, 1000, 1200, 40e3, 4000e3, 30_000e3)}
	f.Lon, f.Lat = randomPoint(g.Rand)
	return f, condition{text: fmt.Sprintf("@place:[%v %v %.0f m]", f.Lon, f.Lat, f.Meters), matches: func(d *modelDoc) bool {
		return slices.ContainsFunc(d.points, func(p [2]float64) bool {
			return geo.Distance(geo.Point{Longitude: f.Lon, Latitude: f.Lat}, geo.Point{Longitude: p[0], Latitude: p[1]}) <= f.Meters
		})
	}}
}

func (g *generator) vectorRange(center []float64) condition {
	radius := pick(g.Rand, 0, 2, 9, 20.5, math.MaxFloat32)
	return condition{text: fmt.Sprintf("@vec:[VECTOR_RANGE %.1f %s]", radius, g.param(encodeVector(center))), matches: func(d *modelDoc) bool {
		distance := d.distance(center)
		return distance.Kind == aggregate.Number && distance.Number <= radius
	}}
}

func and(a, b condition) condition {
	return condition{"(" + a.text + ") (" + b.text + ")", func(d *modelDoc) bool { return a.matches(d) && b.matches(d) }, slices.Concat(a.terms, b.terms)}
}

var matchAll = condition{text: "*", matches: func(*modelDoc) bool { return true }}

func (g *generator) leaf() (c condition) {
	switch n := g.IntN(20); {
	case n < 8:
		return g.words()
	case n < 11:
		return g.tags()
	case n < 15:
		_, c = g.numberRange()
	case n == 15:
		_, c = g.circle()
	case n == 16:
		return g.vectorRange(randomVector(g.Rand))
	case n == 17:
		field := pick(g.Rand, "body", "tags", "price")
		return condition{text: "ismissing(@" + field + ")", matches: func(d *modelDoc) bool { return !d.present[field] }}
	case n == 18:
		return condition{text: `@body:("")=>{$weight: 0}`, matches: func(d *modelDoc) bool { return slices.Contains(d.strings["body"], "") }}
	default:
		return matchAll
	}
	return c
}

// tree returns a condition with at most depth levels of operators.
func (g *generator) tree(depth int) condition {
	if depth == 0 {
		return g.leaf()
	}
	a := g.tree(g.IntN(depth))
	switch g.IntN(7) {
	case 0:
		return condition{text: "-(" + a.text + ")", matches: func(d *modelDoc) bool { return !a.matches(d) }}
	case 1:
		return condition{"~(" + a.text + ")", matchAll.matches, a.terms}
	case 2, 3:
		b := g.tree(depth - 1)
		return condition{"(" + a.text + ") | (" + b.text + ")", func(d *modelDoc) bool { return a.matches(d) || b.matches(d) }, slices.Concat(a.terms, b.terms)}
	}
	return and(a, g.tree(depth-1))
}
