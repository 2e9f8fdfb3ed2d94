package aggregate

// applyStep stores the value of an expression in each row.
type applyStep struct {
	expr  expr
	alias string
}

func (s *applyStep) start(input Source, r *run) Source {
	e := &evaluator{run: r}
	// The values that many APPLY steps compute for one row add up, so each is charged until the next row is pulled.
	heldBytes := 0
	return func() (Row, bool, error) {
		r.shrink(heldBytes)
		heldBytes = 0
		row, ok, err := input()
		if err != nil || !ok {
			return nil, false, err
		}
		v, err := e.evalRow(s.expr, row)
		if err != nil {
			return nil, false, err
		}
		size := min(e.computedBytes, v.bytes())
		if err := r.grow(size); err != nil {
			return nil, false, err
		}
		heldBytes = size
		return row.set(s.alias, v), true, nil
	}
}

// filterStep drops the rows for which an expression is false.
type filterStep struct {
	expr expr
}

func (s *filterStep) start(input Source, r *run) Source {
	r.totalDependsOnRows = true
	e := &evaluator{run: r}
	return func() (Row, bool, error) {
		for {
			row, ok, err := input()
			if err != nil || !ok {
				return nil, false, err
			}
			v, err := e.evalRow(s.expr, row)
			if err != nil {
				return nil, false, err
			}
			if v.isTrue() {
				return row, true, nil
			}
			r.filtered++
		}
	}
}
