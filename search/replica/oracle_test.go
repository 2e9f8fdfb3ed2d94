package replica

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/larder-db/larder/search/aggregate"
)

// oracle answers queries on one index from a scan of the data.
type oracle struct {
	*shard
	index *modelIndex
	// stored includes the keys and fields that have expired, but that the log has not removed. Scores are based on it.
	stored, live map[string]*modelDoc
}

// checkQueries compares random queries on an index with a scan of the data.
func (s *shard) checkQueries(x *modelIndex, queries int) {
	s.t.Helper()
	o := &oracle{shard: s, index: x, stored: s.scan(x, 0), live: s.scan(x, s.clock)}
	// A document with an invalid field is indexed only when the log removes the field, not when it expires.
	maps.DeleteFunc(o.live, func(key string, _ *modelDoc) bool { return o.stored[key] == nil })
	c := &testCase{Query: Query{Text: "*", Limit: -1, LoadAll: !x.json}, filter: matchAll, k: -1}
	for range 1 + queries {
		if err := o.check(c); err != nil {
			s.t.Fatalf("index %s at entry %d: %v\nquery: %.2000s\nparameters: %.40q\npermissions: %v",
				x.name, len(s.log), err, fmt.Sprintf("%+v", c.withoutParams()), c.Params, c.allowed)
		}
		if info, err := s.replica.Info(x.name, nil); err != nil || info.Docs != int64(len(o.stored)) || info.Built != 1 {
			s.t.Fatalf("index %s: got %+v, built %v and the error %v, want %d documents", x.name, info.Stats, info.Built, err, len(o.stored))
		}
		c = o.newCase()
	}
	if used := s.pool.Used(); used != 0 {
		s.t.Fatalf("finished queries hold %d bytes", used)
	}
}

// keyEndings allows the keys that end with one of its bytes, and all keys that start with x:.
type keyEndings string

func (keyEndings) AllowsPrefix(prefix string) bool { return prefix == "x:" }

func (e keyEndings) AllowsKey(key []byte) bool {
	return strings.HasPrefix(string(key), "x:") || strings.IndexByte(string(e), key[len(key)-1]) >= 0
}

// testCase is a query and its meaning.
type testCase struct {
	Query
	filter  condition
	allowed Permissions
	k       int       // negative without a KNN clause
	center  []float64 // from which the column "distance" is measured; nil if there is none
}

func (c *testCase) withoutParams() Query {
	q := c.Query
	q.Params = nil
	return q
}

func (o *oracle) newCase() *testCase {
	r := o.random
	g := &generator{Rand: r, index: o.index, verbatim: r.IntN(3) == 0, params: map[string][]byte{}}
	c := &testCase{Query: Query{Params: g.params, Verbatim: g.verbatim, Limit: -1}, filter: g.tree(r.IntN(4)), k: -1}
	sortable := slices.Concat(textFields, tagFields, numberFields, numberFields, numberFields)
	c.Text = c.filter.text
	switch r.IntN(6) {
	case 0:
		c.k, c.center = pick(r, 0, 1, 5, 40), randomVector(r)
		c.Text = fmt.Sprintf("(%s)=>[KNN %d @vec %s AS distance]", c.Text, c.k, g.param(encodeVector(c.center)))
	case 1:
		c.center = randomVector(r)
		within := g.vectorRange(c.center)
		within.text += "=>{$yield_distance_as: distance}"
		c.filter, sortable = and(c.filter, within), []string{"distance", "price"}
		c.Text = c.filter.text
	}
	if r.IntN(10) == 0 {
		f, condition := g.numberRange()
		c.Ranges, c.filter = []RangeFilter{f}, and(c.filter, condition)
	}
	if r.IntN(20) == 0 {
		f, condition := g.circle()
		c.Circles, c.filter = []CircleFilter{f}, and(c.filter, condition)
	}
	if c.HasInKeys = r.IntN(8) == 0; c.HasInKeys {
		keys := append(slices.Sorted(maps.Keys(o.stored)), "absent")
		for range pick(r, 0, 2, 30) {
			c.InKeys = append(c.InKeys, pick(r, keys...))
		}
	}
	if r.IntN(6) == 0 {
		c.allowed = keyEndings(pick(r, "", "1", "02468"))
	}
	if c.Ranked = r.IntN(5) > 0; c.Ranked && r.IntN(2) == 0 {
		c.SortBy, c.Descending = pick(r, sortable...), r.IntN(2) == 0
	}
	if c.k < 0 && r.IntN(4) > 0 {
		c.Skip = pick(r, 0, 0, 1, 7, 300)
		c.Limit = c.Skip + pick(r, 0, 1, 10, 10, 300)
	}
	for range r.IntN(3) {
		field := pick(r, allFields...)
		c.Loads = append(c.Loads, aggregate.Load{Identifier: field, Name: field})
	}
	if r.IntN(6) == 0 {
		c.Loads = append(c.Loads, aggregate.Load{Identifier: map[bool]string{true: "$."}[o.index.json] + "extra", Name: "extra"})
	}
	c.LoadAll, c.Distances, c.Scores = !o.index.json && r.IntN(8) == 0, true, c.Ranked && r.IntN(2) == 0
	return c
}

// matching returns the documents that satisfy the filter and the options of a query.
func (o *oracle) matching(c *testCase) (docs []*modelDoc) {
	for key, d := range o.live {
		if (!c.HasInKeys || slices.Contains(c.InKeys, key)) && (c.allowed == nil || c.allowed.AllowsKey([]byte(key))) &&
			(c.k < 0 || d.vector != nil) && c.filter.matches(d) {
			docs = append(docs, d)
		}
	}
	return docs
}

// bm25 returns the scores of all documents. It returns nil if the index only estimates how frequent a word is.
func (o *oracle) bm25(c *testCase) map[string]float64 {
	const k1, b, maxExactDocs = 1.2, 0.75, 4096
	scores, docs, totalLength := map[string]float64{}, float64(len(o.stored)), 0.0
	for key, d := range o.stored {
		if totalLength += d.length(); len(c.filter.terms) == 0 && !strings.Contains(c.Text, `("")`) {
			scores[key] = 1
		}
	}
	if len(c.filter.terms) == 0 && len(scores) == 0 {
		return nil // the score depends on whether the empty word is negated
	}
	for _, t := range c.filter.terms {
		if t.stemmed && !o.index.json {
			return nil // occurrences in a NOSTEM field may or may not count
		}
		for _, frequencies := range o.frequencies(t) {
			n := float64(len(frequencies))
			if n > maxExactDocs {
				return nil
			}
			for d, f := range frequencies {
				scores[d.key] += t.weight * math.Log(1+(docs-n+0.5)/(n+0.5)) * f * (k1 + 1) / (f + k1*(1-b+b*d.length()*docs/totalLength))
			}
		}
	}
	return scores
}

// frequencies returns, for each word of a pattern or for a term as a whole, the documents that have it in any field, and
// how often they have it in the term's fields.
func (o *oracle) frequencies(t *modelTerm) map[string]map[*modelDoc]float64 {
	groups := map[string]map[*modelDoc]float64{}
	for _, d := range o.stored {
		for field, values := range d.words {
			weight := 0.0
			if slices.Contains(t.fields, field) {
				weight = fieldWeights[field]
			}
			for _, word := range slices.Concat(values...) {
				if !t.accepts(field, word) {
					continue
				}
				if !t.isPattern {
					word = ""
				}
				if groups[word] == nil {
					groups[word] = map[*modelDoc]float64{}
				}
				groups[word][d] += weight
			}
		}
	}
	return groups
}

func sameValue(a, b aggregate.Value) bool {
	if a.Kind == aggregate.Number && b.Kind == aggregate.Number {
		return a.Number == b.Number || math.Abs(a.Number-b.Number) < 1e-9*min(math.Abs(a.Number), 1)
	}
	return a.Kind == b.Kind && a.Text == b.Text
}

func (o *oracle) sortKey(c *testCase, d *modelDoc) aggregate.Value {
	if c.SortBy == "distance" {
		return d.distance(c.center)
	}
	return d.sortKey(o.index, c.SortBy)
}

// check runs a query, and compares the result with the scan.
func (o *oracle) check(c *testCase) error {
	hits, total, err := o.search(o.index.name, c.Query, c.allowed)
	if err != nil {
		return err
	}
	docs := o.matching(c)
	wantTotal := len(docs)
	if c.k >= 0 {
		wantTotal = min(wantTotal, c.k)
	}
	end := wantTotal
	if c.Limit >= 0 {
		end = min(end, c.Limit)
	}
	start := min(c.Skip, end)
	if total != wantTotal || len(hits) != end-start {
		return fmt.Errorf("got %d of %d hits, want %d of %d: %.300s", len(hits), total, end-start, wantTotal, fmt.Sprint(keysOf(hits)))
	}
	var scores map[string]float64
	if c.Ranked && len(hits) > 0 && (c.Scores || c.SortBy == "") {
		scores = o.bm25(c)
	}
	unseen := map[string]*modelDoc{}
	for _, d := range docs {
		unseen[d.key] = d
	}
	for _, hit := range hits {
		if unseen[hit.Key] == nil {
			return fmt.Errorf("%s does not match, or is repeated: %+v", hit.Key, o.live[hit.Key])
		}
		if err := o.checkHit(c, &hit, unseen[hit.Key], scores); err != nil {
			return fmt.Errorf("%s: %w", hit.Key, err)
		}
		delete(unseen, hit.Key)
	}
	return errors.Join(o.checkOrder(c, hits, start, docs, scores), o.checkPaging(c, hits, start, total))
}

func (o *oracle) checkHit(c *testCase, hit *Hit, d *modelDoc, scores map[string]float64) error {
	if c.Scores && scores != nil && !sameValue(aggregate.NumberValue(hit.Score), aggregate.NumberValue(scores[d.key])) {
		return fmt.Errorf("got the score %v, want %v", hit.Score, scores[d.key])
	}
	if want := o.sortKey(c, d); c.SortBy != "" && !sameValue(hit.SortKey, want) {
		return fmt.Errorf("got the sort key %#v, want %#v", hit.SortKey, want)
	}
	got, want := map[string]string{}, map[string]string{}
	row := slices.DeleteFunc(hit.Row, func(cell aggregate.Cell) bool { return cell.Value.Kind == aggregate.Null }) // JSON nulls
	for _, cell := range row {
		got[cell.Name] = cell.Value.String()
	}
	for field, value := range d.returned {
		if c.LoadAll || slices.ContainsFunc(c.Loads, func(l aggregate.Load) bool { return l.Name == field }) {
			want[field] = value
		}
	}
	if c.center != nil {
		want["distance"] = d.distance(c.center).String()
	}
	if !maps.Equal(got, want) || len(got) != len(row) {
		return fmt.Errorf("got the row %.60q with %d cells, want %.60q", got, len(row), want)
	}
	return nil
}

// checkOrder verifies that each hit has the rank that belongs at its position. Documents of equal rank may be in any order.
func (o *oracle) checkOrder(c *testCase, hits []Hit, start int, docs []*modelDoc, scores map[string]float64) error {
	rank, direction := func(d *modelDoc) aggregate.Value { return o.sortKey(c, d) }, 1
	switch {
	case c.k >= 0:
		rank = func(d *modelDoc) aggregate.Value { return d.distance(c.center) }
	case c.SortBy == "" && scores == nil:
		return nil
	case c.SortBy == "":
		rank, direction = func(d *modelDoc) aggregate.Value { return aggregate.NumberValue(scores[d.key]) }, -1
	case c.Descending:
		direction = -1
	}
	var ranks []aggregate.Value
	for _, d := range docs {
		if v := rank(d); v.Kind != aggregate.Null {
			ranks = append(ranks, v)
		}
	}
	slices.SortFunc(ranks, func(a, b aggregate.Value) int {
		return direction * cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.Text, b.Text))
	})
	ranks = append(ranks, make([]aggregate.Value, len(docs)-len(ranks))...)
	for i, hit := range hits {
		if got, want := rank(o.live[hit.Key]), ranks[start+i]; !sameValue(got, want) {
			return fmt.Errorf("position %d has %s with the rank %#v, want the rank %#v", start+i, hit.Key, got, want)
		}
	}
	return nil
}

// checkPaging verifies that a page is part of the complete result, so that paging neither repeats nor omits ties.
func (o *oracle) checkPaging(c *testCase, page []Hit, start, total int) error {
	if c.Limit < 0 || len(page) == 0 {
		return nil
	}
	q := c.Query
	q.Skip, q.Limit, q.Loads, q.LoadAll = 0, total, nil, false
	all, _, err := o.search(o.index.name, q, c.allowed)
	if err != nil || len(all) != total {
		return fmt.Errorf("without paging: got %d hits and the error %v, want %d", len(all), err, total)
	}
	if got, want := keysOf(page), keysOf(all[start:start+len(page)]); !slices.Equal(got, want) {
		return fmt.Errorf("got the page %q, but the complete result has %q there", got, want)
	}
	return nil
}
