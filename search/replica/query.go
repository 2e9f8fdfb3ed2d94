package replica

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/source"
	"github.com/larder-db/larder/search/text"
	"github.com/larder-db/larder/search/vector"
)

// Query is the part of FT.SEARCH or FT.AGGREGATE that one shard executes. Nodes send it to each other, so its fields
// must keep their names and meanings.
type Query struct {
	Text                           string
	Params                         map[string][]byte
	Dialect, Slop                  int
	Verbatim, NoStopWords, InOrder bool
	Language                       string // "" for that of the index
	InFields                       []string
	InKeys                         []string
	HasInKeys                      bool
	Ranges                         []RangeFilter
	Circles                        []CircleFilter

	Scorer index.Scorer
	Scores bool // hits need their scores
	// With several shards, a query is first sent with SharesStatistics. If the shards answer with statistics, it is sent
	// again with their sum as Global.
	SharesStatistics bool
	Global           *index.Statistics
	// Similar adds a vector clause that is not part of Text. Its distance has the name SimilarityName.
	Similar *Similarity
	// TagsOf asks for the tags that the matching documents have in a field, in the place of hits.
	TagsOf string

	// Ranked orders the hits by SortBy, or else by score. The hits of a KNN query are always ordered by distance; they
	// only carry the key for SortBy.
	Ranked     bool
	SortBy     string
	Descending bool
	// Limit is the number of hits that the caller expects to read, or negative for all. The first Skip of them are left
	// out, except in a KNN query.
	Limit, Skip int

	Loads   []aggregate.Load
	LoadAll bool
	// Inputs are further properties that an aggregation needs. They must be fields, distances, __key or __score.
	Inputs []string
	// Distances adds all named distances to the rows, also if they are not among the Loads.
	Distances bool
	// Oversized lets the query * list the documents that are too large to be indexed, instead of failing.
	Oversized bool
	// NoTouch leaves the recency of the documents that are returned unchanged.
	NoTouch bool
}

// Similarity is the VSIM clause of FT.HYBRID.
type Similarity struct {
	Field           string
	Vector          []byte
	K, EFRuntime    int // K is 0 for a range
	Exact           bool
	Radius, Epsilon float64
}

// RangeFilter is the FILTER option of FT.SEARCH.
type RangeFilter struct {
	Field                  string
	Min, Max               float64
	ExcludeMin, ExcludeMax bool
}

// CircleFilter is the GEOFILTER option of FT.SEARCH.
type CircleFilter struct {
	Field            string
	Lon, Lat, Meters float64
}

// Hit is a document that matches a query.
type Hit struct {
	Key      string
	Score    float64
	Distance float64         // from the vector of a KNN query
	SortKey  aggregate.Value // null if the document lacks the field
	Row      aggregate.Row
}

// CompareSortKeys orders hits by their sort keys. Hits without one come last in both directions.
func CompareSortKeys(a, b aggregate.Value, descending bool) int {
	switch {
	case a.Kind == aggregate.Null || b.Kind == aggregate.Null:
		return cmp.Compare(b.Kind, a.Kind)
	case descending:
		a, b = b, a
	}
	if a.Kind == aggregate.Number {
		return cmp.Compare(a.Number, b.Number)
	}
	return cmp.Compare(a.Text, b.Text)
}

// The names of properties that are not fields.
const (
	keyProperty   = "__key"
	scoreProperty = "__score"
)

// plan is a Query that has been resolved against a schema.
type plan struct {
	*Query
	def      *schema.Definition
	filter   query.Node
	knn      *query.KNN
	language text.Language
	terms    []*query.Term // that add to the score

	distances    []distance
	sortField    *schema.Field
	tagField     *schema.Field
	similarField *schema.Field
	sortBy       *distance // set instead of sortField
	columns      []column
}

// distance is a vector distance that a query has named.
type distance struct {
	name    string
	inRange *query.VectorRange // nil for the distance of the KNN clause
}

// column is a value in the rows of a query. It comes from the document unless it is a distance, the key or the score.
type column struct {
	source.Column
	field    *schema.Field // nil if the value is not indexed
	distance *distance
}

func newPlan(q *Query, def *schema.Definition, b *budget.Budget) (*plan, error) {
	p := &plan{Query: q, def: def, language: def.Language}
	if q.Language != "" {
		var ok bool
		if p.language, ok = text.ParseLanguage(q.Language); !ok {
			//lint:ignore ST1005 Redis's text
			return nil, fmt.Errorf("No such language: %.40s", q.Language)
		}
	}
	if err := p.parseFilter(b); err != nil {
		return nil, err
	}
	p.terms = index.ScoringTerms(p.filter)
	if p.knn != nil {
		p.distances = append(p.distances, distance{name: p.knn.As})
	}
	query.Walk(p.filter, func(n query.Node) bool {
		if r, ok := n.(*query.VectorRange); ok && r.As != "" {
			p.distances = append(p.distances, distance{r.As, r})
		}
		return true
	})
	if q.TagsOf != "" {
		if p.tagField = def.Field(q.TagsOf); p.tagField == nil {
			return nil, ErrNoField
		} else if p.tagField.Type != schema.Tag {
			return nil, ErrNoTagField
		}
	}
	if q.SortBy != "" {
		if p.sortBy = p.findDistance(q.SortBy); p.sortBy == nil {
			p.sortField = def.Field(q.SortBy)
			if f := p.sortField; f == nil {
				return nil, unknownProperty(q.SortBy)
			} else if f.Type == schema.Vector {
				return nil, fmt.Errorf("cannot sort by the vector field `%s`; sort by a distance instead", f.Name)
			}
		}
	}
	return p, p.resolveColumns()
}

// The errors of Query.TagsOf, with Redis's texts.
var (
	//lint:ignore ST1005 Redis's text
	ErrNoField = errors.New("No such field")
	//lint:ignore ST1005 Redis's text
	ErrNoTagField = errors.New("Not a tag field")
)

// Explain returns the lines that describe how a query is understood.
func Explain(q *Query, def *schema.Definition, b *budget.Budget) ([]string, error) {
	p, err := newPlan(q, def, b)
	if err != nil {
		return nil, err
	}
	return query.Explain(&query.Query{Filter: p.filter, KNN: p.knn}, p.language, b)
}

// needsStatistics reports whether the hits depend on how frequent their words are.
func (p *plan) needsStatistics() bool {
	return len(p.terms) > 0 && p.Limit != 0 && p.Scorer != index.DocScore && p.Scorer != index.DisMax &&
		(p.Scores || p.Ranked && p.SortBy == "" && p.knn == nil)
}

// awaits reports whether the query needs the result of a refresh, which may be nil. Words without a field name need it
// if it adds a text field.
func (p *plan) awaits(r *index.Refresh) (needed bool) {
	if r == nil {
		return false
	}
	fields := []*schema.Field{p.sortField, p.tagField}
	for _, name := range p.InFields {
		fields = append(fields, p.def.Field(name))
	}
	if p.knn != nil {
		fields = append(fields, p.knn.Field)
	}
	isNew := func(f *schema.Field) bool { return f != nil && f.Number >= r.Fields }
	query.Walk(p.filter, func(n query.Node) bool {
		if term, ok := n.(*query.Term); ok && slices.ContainsFunc(term.Fields, isNew) {
			needed = true
		}
		present, ok := n.(*query.Present)
		needed = needed || slices.ContainsFunc(query.Fields(n), isNew) || ok && r.Format && present.Field.Type == schema.Text
		return !needed
	})
	return needed || slices.ContainsFunc(fields, isNew)
}

func unknownProperty(name string) error {
	//lint:ignore ST1005 Redis's text
	return fmt.Errorf("Property `%.100s` not loaded nor in schema", name)
}

// typedField returns the named field, which an option requires to have a type.
func (p *plan) typedField(option, name string, t schema.FieldType) (*schema.Field, error) {
	f := p.def.Field(name)
	if f == nil || f.Type != t {
		return nil, fmt.Errorf("%s cannot be used with `%.100s`: the index has no field of that name and of the right type", option, name)
	}
	return f, nil
}

// parseFilter parses the query string, and adds the conditions of the options.
func (p *plan) parseFilter(b *budget.Budget) error {
	o := query.Options{Dialect: p.Dialect, Params: p.Params, Verbatim: p.Verbatim, NoStopWords: p.NoStopWords, Slop: p.Slop, InOrder: p.InOrder, Budget: b}
	for _, name := range p.InFields {
		f, err := p.typedField("INFIELDS", name, schema.Text)
		if err != nil {
			return err
		}
		o.InFields = append(o.InFields, f)
	}
	parsed, err := query.Parse(p.Text, p.def, o)
	if err != nil {
		return err
	}
	p.filter, p.knn = parsed.Filter, parsed.KNN
	all := []query.Node{p.filter}
	for _, r := range p.Ranges {
		f, err := p.typedField("FILTER", r.Field, schema.Numeric)
		if err != nil {
			return err
		}
		all = append(all, &query.Range{Field: f, Min: r.Min, Max: r.Max, ExcludeMin: r.ExcludeMin, ExcludeMax: r.ExcludeMax})
	}
	for _, c := range p.Circles {
		f, err := p.typedField("GEOFILTER", c.Field, schema.Geo)
		if err != nil {
			return err
		}
		all = append(all, &query.Radius{Field: f, Lon: c.Lon, Lat: c.Lat, Meters: c.Meters})
	}
	if p.Similar != nil {
		if all, err = p.addSimilarity(all); err != nil {
			return err
		}
	}
	if len(all) > 1 {
		p.filter = &query.And{Children: all, Slop: -1}
	}
	return nil
}

// SimilarityName is the name of the distance of Query.Similar.
const SimilarityName = "__vector_distance"

// addSimilarity makes Query.Similar the KNN clause, or appends it to the conditions if it is a range.
func (p *plan) addSimilarity(conditions []query.Node) (_ []query.Node, err error) {
	s := p.Similar
	f, err := p.typedField("VSIM", s.Field, schema.Vector)
	if err != nil {
		return nil, err
	}
	if p.similarField = f; p.knn != nil {
		return nil, errors.New("the FILTER of VSIM cannot have a KNN clause")
	}
	if err := query.CheckVector(f, s.Vector); err != nil {
		return nil, err
	}
	if s.K == 0 {
		return append(conditions, &query.VectorRange{Field: f, Vector: s.Vector, Radius: s.Radius, Epsilon: cmp.Or(s.Epsilon, f.Epsilon), As: SimilarityName}), nil
	}
	p.knn = &query.KNN{Field: f, Vector: s.Vector, K: s.K, EFRuntime: cmp.Or(s.EFRuntime, f.EFRuntime), Exact: s.Exact, As: SimilarityName}
	return conditions, nil
}

// Metric returns the metric of the field of Query.Similar, if there is one.
func (p *plan) Metric() (m vector.Metric) {
	if p.similarField != nil {
		m = p.similarField.Vector.Metric
	}
	return m
}

func (p *plan) findDistance(name string) *distance {
	if i := slices.IndexFunc(p.distances, func(d distance) bool { return d.name == name }); i >= 0 {
		return &p.distances[i]
	}
	return nil
}

// resolveColumns determines the values of a row. Distances come first, as in Redis.
func (p *plan) resolveColumns() error {
	var loads []aggregate.Load
	for _, d := range p.distances {
		if p.Distances || slices.Contains(p.Loads, aggregate.Load{Identifier: d.name, Name: d.name}) {
			loads = append(loads, aggregate.Load{Identifier: d.name, Name: d.name})
		}
	}
	if p.Scores && !p.Ranked {
		loads = append(loads, aggregate.Load{Identifier: scoreProperty, Name: scoreProperty})
	}
	if f := p.sortField; f != nil && p.LoadAll && p.Ranked && (p.def.JSON || f.Name != f.Identifier) { // as in Redis
		loads = append(loads, aggregate.Load{Identifier: f.Name, Name: f.Name})
	}
	loads = append(loads, p.Loads...)
	for _, name := range p.Inputs {
		switch {
		case p.def.Field(name) != nil || p.findDistance(name) != nil || name == keyProperty || name == scoreProperty && p.Scores:
			loads = append(loads, aggregate.Load{Identifier: name, Name: name})
		case !p.LoadAll:
			return unknownProperty(name)
		}
	}
	named := make(map[string]bool, len(loads))
	for _, l := range loads {
		if !named[l.Name] {
			named[l.Name], p.columns = true, append(p.columns, p.resolveColumn(l))
		}
	}
	return nil
}

// resolveColumn finds the origin of a value. An identifier that is no valid path selects nothing.
func (p *plan) resolveColumn(l aggregate.Load) column {
	c := column{Column: source.Column{Name: l.Name, Identifier: l.Identifier, AllValues: p.def.JSON && p.Dialect >= 3}}
	if c.distance = p.findDistance(l.Identifier); c.distance != nil {
		return c
	}
	if c.field = p.def.Field(l.Identifier); c.field != nil {
		c.Identifier, c.Path, c.Numeric = c.field.Identifier, c.field.Path, c.field.Type == schema.Numeric
	} else if p.def.JSON && l.Identifier != "" && l.Identifier[0] == '$' {
		c.Path, _ = document.ParsePath([]byte(l.Identifier))
	}
	return c
}
