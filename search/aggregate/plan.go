package aggregate

// Load is a property that LOAD names.
type Load struct {
	Identifier string // a field name, a hash field, a JSON path or __key, without the @
	Name       string // the name of the cell
}

// Plan is a parsed pipeline. Run does not modify it.
type Plan struct {
	// Loads lists the properties of all LOAD steps, each name once. LoadAll is set by LOAD *.
	Loads   []Load
	LoadAll bool
	// Inputs lists the properties that are read up to and including the first GROUPBY, and that neither a LOAD nor an
	// earlier APPLY produces. The caller checks them against the schema and supplies them.
	Inputs []string
	// Seed determines the choices of RANDOM_SAMPLE. The caller may set it before Run.
	Seed uint64

	steps     []step
	params    []*paramExpr
	withCount bool
	arranged  bool // a SORTBY or LIMIT follows the last GROUPBY
}

// step is one stage of a plan.
type step interface {
	// start returns the stage's output for the given input. It reads no rows.
	start(input Source, r *run) Source
}

// Bind gives each $name in the plan's expressions its value, as a string. It copies the values that it keeps.
func (p *Plan) Bind(params map[string][]byte) error {
	copies := map[string]Value{}
	for _, param := range p.params {
		value, ok := copies[param.name]
		if !ok {
			text, ok := params[param.name]
			if !ok {
				return param.errUnbound()
			}
			value = StringValue(string(text))
			copies[param.name] = value
		}
		param.value = value
	}
	return nil
}

// LimitByDefault limits the results to n, unless a SORTBY or LIMIT follows the last GROUPBY.
func (p *Plan) LimitByDefault(n int) {
	if !p.arranged {
		p.steps, p.arranged = append(p.steps, &arrangeStep{count: n}), true
	}
}

// RowsNeeded reports whether the pipeline reads only the first n rows of its source.
func (p *Plan) RowsNeeded() (n int, limited bool) {
	for _, s := range p.steps {
		switch s := s.(type) {
		case *applyStep:
		case *arrangeStep:
			if s.countOnly {
				return 0, true
			}
			if len(s.keys) > 0 {
				return 0, false
			}
			return s.end(), true
		default:
			return 0, false
		}
	}
	return 0, false
}
