package aggregate

const (
	groupBytes   = 128 // a group and its entries in a grouper's map and list, without keys and reducers
	reducerBytes = 144 // the largest empty reducer, and its slot in the group
)

// groupStep is a GROUPBY with its reducers. It returns the groups in the order of their first rows.
type groupStep struct {
	keys     []string
	reducers []reducerSpec
}

func (s *groupStep) start(input Source, r *run) Source {
	r.grouped, r.totalDependsOnRows = true, true
	g := &grouper{
		step:      s,
		input:     input,
		run:       r,
		byKey:     map[string]*group{},
		choices:   make([][]Value, len(s.keys)),
		keyValues: make([]Value, len(s.keys)),
	}
	return g.next
}

type group struct {
	keyValues []Value
	reducers  []reducer
	bytes     int // charged to the budget
}

// grouper is a running groupStep.
type grouper struct {
	step   *groupStep
	input  Source
	run    *run
	byKey  map[string]*group // nil once the input is read
	groups []*group          // not returned yet

	// Scratch space for one input row.
	choices    [][]Value // for each key, its value or its array's elements
	keyValues  []Value   // one choice for each key
	encodedKey []byte
}

func (g *grouper) next() (Row, bool, error) {
	if g.byKey != nil {
		if err := forEach(g.input, g.addRow); err != nil {
			return nil, false, err
		}
		g.byKey, g.choices, g.keyValues, g.encodedKey = nil, nil, nil, nil
		g.run.groups, g.run.filtered = len(g.groups), 0
	}
	if len(g.groups) == 0 {
		return nil, false, nil
	}
	first := g.groups[0]
	g.groups[0] = nil
	g.groups = g.groups[1:]

	row := make(Row, 0, len(g.step.keys)+len(g.step.reducers))
	for i, name := range g.step.keys {
		row = append(row, Cell{name, first.keyValues[i]})
	}
	for i, spec := range g.step.reducers {
		v, err := first.reducers[i].result(g.run)
		if err != nil {
			return nil, false, err
		}
		row = append(row, Cell{spec.alias, v})
	}
	g.run.shrink(first.bytes)
	return row, true, g.run.tick(first.bytes)
}

// maxKeptChoices limits the buffer that each key keeps between rows, which the budget does not count.
const maxKeptChoices = 64

// addRow adds a row to the group of every combination of its keys' choices.
func (g *grouper) addRow(row Row) error {
	combinations := 1
	for i, name := range g.step.keys {
		v, _ := row.Get(name)
		if cap(g.choices[i]) > maxKeptChoices {
			g.choices[i] = nil
		}
		g.choices[i] = appendChoices(g.choices[i][:0], v)
		if len(g.choices[i]) > MaxGroupsPerRow/combinations {
			return errorf("The arrays of a row may expand to at most %d groups", MaxGroupsPerRow)
		}
		combinations *= len(g.choices[i])
	}
	for combination := range combinations {
		// The digits of combination, in a mixed radix, select the choices.
		rest := combination
		for i := len(g.choices) - 1; i >= 0; i-- {
			g.keyValues[i] = g.choices[i][rest%len(g.choices[i])]
			rest /= len(g.choices[i])
		}
		target, err := g.findGroup()
		if err != nil {
			return err
		}
		if err := g.reduce(target, row); err != nil {
			return err
		}
	}
	return nil
}

// appendChoices appends v, or the elements of v and its nested arrays. An empty array counts as null. It stops early
// once there are too many choices.
func appendChoices(choices []Value, v Value) []Value {
	if v.Kind != Array {
		return append(choices, v)
	}
	if len(v.Items) == 0 {
		return append(choices, Value{})
	}
	for _, item := range v.Items {
		if len(choices) > MaxGroupsPerRow {
			break
		}
		choices = appendChoices(choices, item)
	}
	return choices
}

// findGroup returns the group of g.keyValues, and creates it if necessary.
func (g *grouper) findGroup() (*group, error) {
	g.encodedKey = g.encodedKey[:0]
	for _, v := range g.keyValues {
		g.encodedKey = v.appendKey(g.encodedKey)
		if len(g.encodedKey) > MaxComputedBytes {
			return nil, errorf("The keys of a group may have at most %d bytes", MaxComputedBytes)
		}
	}
	if err := g.run.tick(len(g.encodedKey)); err != nil {
		return nil, err
	}
	if found := g.byKey[string(g.encodedKey)]; found != nil {
		return found, nil
	}
	size := groupBytes + len(g.encodedKey) + len(g.step.reducers)*reducerBytes
	for _, v := range g.keyValues {
		size += v.bytes()
	}
	if err := g.run.grow(size); err != nil {
		return nil, err
	}
	created := &group{
		keyValues: append([]Value(nil), g.keyValues...),
		reducers:  make([]reducer, len(g.step.reducers)),
		bytes:     size,
	}
	for i, spec := range g.step.reducers {
		created.reducers[i] = spec.create()
	}
	g.byKey[string(g.encodedKey)] = created
	g.groups = append(g.groups, created)
	return created, nil
}

// reduce passes a row to the reducers of a group.
func (g *grouper) reduce(target *group, row Row) error {
	for i, spec := range g.step.reducers {
		v, _ := row.Get(spec.property)
		if err := g.run.tick(v.bytes()); err != nil {
			return err
		}
		growth := target.reducers[i].add(v, row, g.run)
		if growth < 0 {
			g.run.shrink(-growth)
		} else if err := g.run.grow(growth); err != nil {
			return err
		}
		target.bytes += growth
	}
	return nil
}
