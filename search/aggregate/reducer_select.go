package aggregate

// firstValue is FIRST_VALUE without BY: the value in the group's first row, even if that is null.
type firstValue struct {
	value Value
	found bool
}

func (f *firstValue) add(v Value, _ Row, _ *run) int {
	if f.found {
		return 0
	}
	f.value, f.found = v, true
	return v.bytes()
}

func (f *firstValue) result(*run) (Value, error) { return f.value, nil }

// firstValueBy is FIRST_VALUE with BY. It skips rows without a value, and rows without the sort key come last.
type firstValueBy struct {
	key              *sortKey
	value, sortValue Value
}

func (f *firstValueBy) add(v Value, row Row, r *run) int {
	sortValue, _ := row.Get(f.key.property)
	r.uncheckedBytes += sortValue.bytes()
	if v.Kind == Null || f.value.Kind != Null && !f.precedesCurrent(sortValue) {
		return 0
	}
	growth := v.bytes() + sortValue.bytes() - f.value.bytes() - f.sortValue.bytes()
	f.value, f.sortValue = v, sortValue
	return growth
}

func (f *firstValueBy) precedesCurrent(sortValue Value) bool {
	if sortValue.Kind == Null || f.sortValue.Kind == Null {
		return sortValue.Kind != Null
	}
	c := Compare(sortValue, f.sortValue)
	return c != 0 && (c < 0) != f.key.descending
}

func (f *firstValueBy) result(*run) (Value, error) { return f.value, nil }

// sampler is RANDOM_SAMPLE, by reservoir sampling.
type sampler struct {
	size, seen int
	items      []Value
}

func (s *sampler) add(v Value, _ Row, r *run) int {
	if v.Kind == Null {
		return 0
	}
	s.seen++
	if len(s.items) < s.size {
		s.items = append(s.items, v)
		return v.bytes()
	}
	i := r.random.IntN(s.seen)
	if i >= s.size {
		return 0
	}
	growth := v.bytes() - s.items[i].bytes()
	s.items[i] = v
	return growth
}

func (s *sampler) result(*run) (Value, error) { return arrayValue(s.items), nil }
