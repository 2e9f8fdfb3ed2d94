package aggregate

import (
	"math/rand/v2"

	"github.com/larder-db/larder/search/budget"
)

// Source returns the next row, or false at the end. The receiver owns the row.
type Source func() (row Row, ok bool, err error)

// Pipeline is a running plan. It is not safe for concurrent use.
type Pipeline struct {
	output Source // nil after the last row or an error
	err    error
	run    run
}

// Run returns a pipeline that reads src as its results are pulled. It calls src no more after the end or an error.
func (p *Plan) Run(src Source, b *budget.Budget) *Pipeline {
	pipeline := &Pipeline{run: run{budget: b, withCount: p.withCount, random: rand.New(rand.NewPCG(p.Seed, 0))}}
	pipeline.output = func() (Row, bool, error) {
		if err := b.Tick(); err != nil {
			return nil, false, err
		}
		return src()
	}
	for _, s := range p.steps {
		pipeline.output = s.start(pipeline.output, &pipeline.run)
	}
	return pipeline
}

// Next returns the next result, or false at the end. After the end or an error the pipeline holds no memory of the
// budget, and further calls return the same.
func (p *Pipeline) Next() (row Row, ok bool, err error) {
	if p.output == nil {
		return nil, false, p.err
	}
	row, ok, err = p.output()
	if ok && err == nil {
		return row, true, nil
	}
	p.output, p.err = nil, err
	p.run.shrink(p.run.heldBytes)
	return nil, false, err
}

// Total returns the number that Redis puts first in the reply: the number of matching documents, or of groups in the
// last GROUPBY, less the rows that later FILTER steps have dropped so far. Call it after pulling the reply's rows.
//
// A LIMIT leaves the rows after it unfiltered, so the total may be too high. With WITHCOUNT or LIMIT 0 0 it is exact once
// Next has returned false.
func (p *Pipeline) Total(matched int) int {
	if p.run.grouped {
		matched = p.run.groups
	}
	return max(matched-p.run.filtered, 0)
}

// bytesPerCheck is the amount of data after which a pipeline checks its deadline, however few the rows.
const bytesPerCheck = 256 << 10

// run is the state that the steps of a pipeline share.
type run struct {
	budget         *budget.Budget
	random         *rand.Rand
	heldBytes      int // charged to the budget
	uncheckedBytes int // processed since the last check of the deadline

	// totalDependsOnRows is set, while the steps are started in order, from the first FILTER or GROUPBY on.
	totalDependsOnRows bool
	withCount          bool // whether the total must be exact
	grouped            bool // whether the plan has a GROUPBY
	groups             int  // in the last GROUPBY that has read its input
	filtered           int  // rows dropped since then
}

func (r *run) grow(n int) error {
	if err := r.budget.Grow(n); err != nil {
		return err
	}
	r.heldBytes += n
	return nil
}

func (r *run) shrink(n int) {
	r.budget.Shrink(n)
	r.heldBytes -= n
}

// tick is Budget.Tick for an operation on n bytes, which may be too slow for Tick alone.
func (r *run) tick(n int) error {
	r.uncheckedBytes += n
	if r.uncheckedBytes < bytesPerCheck {
		return r.budget.Tick()
	}
	r.uncheckedBytes = 0
	return r.budget.Check()
}

// forEach calls visit with each remaining row of src.
func forEach(src Source, visit func(Row) error) error {
	for {
		row, ok, err := src()
		if err != nil || !ok {
			return err
		}
		if err := visit(row); err != nil {
			return err
		}
	}
}
