package coordinator

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/search/vector"
	"github.com/larder-db/larder/server/resp"
)

// FT.HYBRID runs a text query and a vector query, one after the other. The coordinator combines the best hits of both,
// and passes them through the pipeline of FT.AGGREGATE.

const (
	keyProperty   = "__key"
	scoreProperty = "__score"
)

// fusedHit is a document that one or both clauses have found.
type fusedHit struct {
	key          string
	row          aggregate.Row
	text, vector aggregate.Value // the scores of the clauses; null if the clause has not found the document
	combined     float64
}

// fusion is one attempt of FT.HYBRID.
type fusion struct {
	*hybridCommand
	service *Service
	request request
	budget  *budget.Budget
	hits    []*fusedHit
	byKey   map[string]*fusedHit
}

// Hybrid implements FT.HYBRID.
func (s *Service) Hybrid(c Caller, args [][]byte, w *resp.Writer) error {
	x, err := s.parseHybrid(args)
	if err != nil {
		return err
	}
	deadline := c.Arrived.Add(x.timeout)
	return s.retry(deadline, func() error {
		f := &fusion{hybridCommand: x, service: s, request: c.request(opQuery, "ft.hybrid", args[1]), budget: s.newBudget(c, deadline), byKey: map[string]*fusedHit{}}
		defer f.budget.Release()
		if err := f.addText(); err != nil {
			return err
		}
		if err := f.addVectors(); err != nil {
			return err
		}
		slices.SortStableFunc(f.hits, func(a, b *fusedHit) int { return cmp.Compare(b.combined, a.combined) })
		return f.reply(c.Arrived, w)
	})
}

// isComputed reports whether the coordinator supplies a property.
func (x *hybridCommand) isComputed(name string) bool {
	return name == keyProperty || name == scoreProperty || name != "" && (name == x.textAs || name == x.vectorAs || name == x.combinedAs)
}

// subquery returns a query for the best hits, with the properties that the pipeline needs.
func (x *hybridCommand) subquery() replica.Query {
	q := x.query
	q.Ranked, q.Limit, q.LoadAll = true, x.window, x.plan.LoadAll
	q.Loads = slices.DeleteFunc(slices.Clone(x.plan.Loads), func(l aggregate.Load) bool { return x.isComputed(l.Identifier) })
	q.Inputs = slices.DeleteFunc(slices.Clone(x.plan.Inputs), x.isComputed)
	return q
}

func (f *fusion) addText() error {
	q := f.subquery()
	return f.collect(&q, func(first *response, hit *replica.Hit, fused *fusedHit) (score, weight float64) {
		fused.text = aggregate.NumberValue(hit.Score)
		return hit.Score, f.alpha
	})
}

func (f *fusion) addVectors() error {
	q := f.subquery()
	q.Text, q.Similar, q.SortBy = f.filter, &f.similar, replica.SimilarityName
	return f.collect(&q, func(first *response, hit *replica.Hit, fused *fusedHit) (score, weight float64) {
		score = similarity(first.Metric, hit.SortKey.Number)
		fused.vector = aggregate.NumberValue(score)
		return score, f.beta
	})
}

// similarity converts a distance to a score that is 1 for equal vectors, and from 0 to 1 for normalized ones.
func similarity(metric vector.Metric, distance float64) float64 {
	if metric == vector.L2 {
		return 1 / (1 + distance)
	}
	return 1 - distance/2
}

// collect runs one clause, and adds its hits. rate records and returns the score of a hit, and its weight in a linear
// combination.
func (f *fusion) collect(q *replica.Query, rate func(first *response, hit *replica.Hit, fused *fusedHit) (score, weight float64)) error {
	req := f.request
	req.Query = q
	list, err := f.service.read(f.budget.Deadline(), func(int) request { return req })
	switch {
	case err != nil:
		return err
	case len(list) == 0 && req.Target != "":
		return errReplaced
	case len(list) == 0:
		return errNoIndex
	}
	defer list.close()
	f.request.Target = list[0].Target // both clauses use the same index
	m := newMerger(list, q)
	if m.isKNN() && q.Similar == nil {
		return errors.New("the SEARCH clause cannot have a KNN clause; use VSIM")
	}
	for rank := 1; rank <= f.window; rank++ {
		hit, err := m.next(f.budget.Deadline())
		if hit == nil {
			return err
		}
		fused := f.byKey[hit.Key]
		if fused == nil {
			const hitBytes = 384
			if err := f.budget.Grow(hitBytes + len(hit.Key) + hit.Row.Bytes()); err != nil {
				return err
			}
			fused = &fusedHit{key: hit.Key, row: hit.Row}
			f.byKey[hit.Key], f.hits = fused, append(f.hits, fused)
		}
		if score, weight := rate(list[0].response, hit, fused); f.linear {
			fused.combined += weight * score
		} else {
			fused.combined += 1 / (f.constant + float64(rank))
		}
	}
	return nil
}

// rowOf returns the input of the pipeline for a hit. Without LOAD, it has the key and the combined score.
func (x *hybridCommand) rowOf(hit *fusedHit) (row aggregate.Row) {
	add := func(name, identifier string) {
		var v aggregate.Value
		switch identifier {
		case "":
		case keyProperty:
			v = aggregate.StringValue(hit.key)
		case scoreProperty, x.combinedAs:
			v = aggregate.NumberValue(hit.combined)
		case x.textAs:
			v = hit.text
		case x.vectorAs:
			v = hit.vector
		}
		if _, added := row.Get(name); !added && v.Kind != aggregate.Null {
			row = append(row, aggregate.Cell{Name: name, Value: v})
		}
	}
	if len(x.plan.Loads) == 0 && !x.plan.LoadAll {
		add(keyProperty, keyProperty)
		add(scoreProperty, scoreProperty)
	}
	for _, l := range x.plan.Loads {
		if x.isComputed(l.Identifier) {
			add(l.Name, l.Identifier)
		}
	}
	for _, name := range []string{x.textAs, x.vectorAs, x.combinedAs} {
		add(name, name)
	}
	for _, name := range []string{keyProperty, scoreProperty} {
		if slices.Contains(x.plan.Inputs, name) {
			add(name, name)
		}
	}
	computed := row
	for _, cell := range hit.row {
		if _, hidden := computed.Get(cell.Name); !hidden {
			row = append(row, cell)
		}
	}
	return row
}

func (f *fusion) reply(arrived time.Time, w *resp.Writer) error {
	rest := f.hits
	pipeline := f.plan.Run(func() (aggregate.Row, bool, error) {
		if len(rest) == 0 {
			return nil, false, nil
		}
		row := f.rowOf(rest[0])
		rest = rest[1:]
		return row, true, nil
	}, f.budget)
	rows := newRowBuffer(w)
	defer rows.Reset()
	for {
		row, ok, err := pipeline.Next()
		if err != nil {
			return err
		} else if !ok {
			break
		}
		rows.rows++
		rows.writeRow(row)
	}
	if err := rows.EndReply(); err != nil {
		return err
	}
	w.Map(4)
	w.Simple("total_results")
	w.Int(int64(pipeline.Total(len(f.hits))))
	w.Simple("results")
	w.Array(rows.rows)
	w.Append(rows.Output())
	w.Simple("warnings")
	w.Array(0)
	w.Simple("execution_time")
	w.Double(float64(time.Since(arrived).Microseconds()) / 1000)
	return nil
}
