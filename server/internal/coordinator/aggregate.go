package coordinator

import (
	"math"
	"time"

	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/server/resp"
)

// The shards only match documents and load their properties. The pipeline runs on the coordinator, which pulls the rows
// page by page.

// aggregateCommand is a parsed FT.AGGREGATE.
type aggregateCommand struct {
	queryOptions
	plan       *aggregate.Plan
	withCursor bool
	count      int // rows per reply
	maxIdle    time.Duration
}

func (s *Service) parseAggregate(args [][]byte) (*aggregateCommand, error) {
	o, err := s.newQueryOptions(args)
	if err != nil {
		return nil, err
	}
	x := &aggregateCommand{queryOptions: o, count: math.MaxInt}
	x.plan, err = aggregate.Parse(args[3:], func(rest [][]byte) (consumed int, err error) {
		a := &arguments{rest: rest}
		if a.nextOption(); !x.parseShared(a) && !x.parseOption(a) {
			return 0, nil
		}
		return len(rest) - len(a.rest), a.err
	})
	if err != nil {
		return nil, err
	}
	q := &x.query
	q.Loads, q.LoadAll, q.Inputs, q.Distances = x.plan.Loads, x.plan.LoadAll, x.plan.Inputs, true
	if n, limited := x.plan.RowsNeeded(); limited {
		q.Limit = n
	}
	x.plan.Seed = s.host.Node.Random()
	return x, x.plan.Bind(q.Params)
}

// parseOption reads the current option, and reports whether FT.AGGREGATE has it.
func (x *aggregateCommand) parseOption(a *arguments) bool {
	switch a.option {
	case "ADDSCORES":
		x.query.Scores = true
	case "WITHCURSOR":
		x.withCursor, x.count, x.maxIdle = true, defaultCursorRows, MaxCursorIdle
		for {
			if a.skip("COUNT") {
				x.count = a.integer(1, math.MaxInt64)
			} else if a.skip("MAXIDLE") {
				x.maxIdle = min(time.Duration(a.integer(1, 1<<40))*time.Millisecond, MaxCursorIdle)
			} else {
				break
			}
		}
	default:
		return false
	}
	return true
}

// aggregation is a running FT.AGGREGATE.
type aggregation struct {
	*aggregateCommand
	merger   *merger
	pipeline *aggregate.Pipeline
	budget   *budget.Budget
}

func (a *aggregation) close() {
	a.merger.parts.close()
	a.budget.Release()
}

// source implements aggregate.Source.
func (a *aggregation) source() (aggregate.Row, bool, error) {
	hit, err := a.merger.next(a.budget.Deadline())
	if hit == nil {
		return nil, false, err
	}
	return hit.Row, true, nil
}

// readRows encodes up to count rows, and reports whether the pipeline has ended.
func (a *aggregation) readRows(count int, w *rowBuffer) (ended bool, err error) {
	for w.rows < count {
		row, ok, err := a.pipeline.Next()
		if err != nil {
			return false, err
		}
		if ended = !ok; ended {
			break
		}
		if w.rows++; !w.RESP3 {
			w.writeRow(row)
			continue
		}
		w.Map(2)
		w.Simple("extra_attributes")
		w.writeRow(row)
		w.Simple("values")
		w.Array(0)
	}
	return ended, w.EndReply()
}

// writeRows writes a reply. cursor is 0 if no rows remain.
func (a *aggregation) writeRows(rows *rowBuffer, cursor int64, w *resp.Writer) {
	if a.withCursor {
		w.Array(2)
	}
	rows.writeTo(w, a.pipeline.Total(a.merger.total()), 1)
	if a.withCursor {
		w.Int(cursor)
	}
}

// Aggregate implements FT.AGGREGATE.
func (s *Service) Aggregate(c Caller, args [][]byte, w *resp.Writer) error {
	x, err := s.parseAggregate(args)
	if err != nil {
		return err
	}
	deadline := c.Arrived.Add(x.timeout)
	return s.retry(deadline, func() error {
		req := c.request(opQuery, "ft.aggregate", args[1])
		req.Query, req.Cursor = &x.query, x.withCursor
		list, err := s.read(deadline, func(int) request { return req })
		if err != nil {
			return err
		}
		if len(list) == 0 {
			return errNoIndex
		}
		a := &aggregation{aggregateCommand: x, merger: newMerger(list, &x.query), budget: s.newBudget(c, deadline)}
		a.pipeline = x.plan.Run(a.source, a.budget)
		rows := newRowBuffer(w)
		defer rows.Reset()
		ended, err := a.readRows(x.count, rows)
		if err == nil && !ended {
			return s.openCursor(c, args, a, rows, w)
		}
		defer a.close()
		if err == nil {
			a.writeRows(rows, 0, w)
		}
		return err
	})
}
