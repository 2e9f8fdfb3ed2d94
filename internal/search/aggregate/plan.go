package aggregate

import (
	"errors"

	"github.com/larder-db/larder/internal/search/budget"
)

// Load is a property that LOAD names.
type Load struct{ Identifier, Name string }

// Plan is a parsed pipeline.
type Plan struct {
	Loads   []Load
	LoadAll bool
	Inputs  []string
	Seed    uint64 // seeds RANDOM_SAMPLE; the caller sets it before Run
}

// Parse parses the arguments that follow the query string.
func Parse(args [][]byte, option func(args [][]byte) (consumed int, err error)) (*Plan, error) {
	return nil, errors.ErrUnsupported
}

// Bind sets the parameters of expressions.
func (p *Plan) Bind(params map[string][]byte) error { return nil }

// RowsNeeded returns the number of source rows that the plan reads, if it is limited.
func (p *Plan) RowsNeeded() (n int, limited bool) { return 0, false }

// Source returns the next row.
type Source func() (row Row, ok bool, err error)

// Pipeline is a running plan.
type Pipeline struct{ next Source }

// Run starts the plan.
func (p *Plan) Run(src Source, b *budget.Budget) *Pipeline { return &Pipeline{src} }

// Next returns the next result.
func (p *Pipeline) Next() (row Row, ok bool, err error) { return p.next() }

// Total returns the number that starts the reply.
func (p *Pipeline) Total(matched int) int { return matched }
