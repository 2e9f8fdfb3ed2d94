package aggregate

const (
	sliceBytes  = 24 // size of a slice header
	stringBytes = 16 // size of a string header
)

// Cell is one property of a row.
type Cell struct {
	Name  string
	Value Value
}

// Row holds the properties of a document or a group, in reply order. A property that a document lacks has no cell.
type Row []Cell

// Get returns the value of a property, and reports whether the row has it.
func (r Row) Get(name string) (Value, bool) {
	for i := range r {
		if r[i].Name == name {
			return r[i].Value, true
		}
	}
	return Value{}, false
}

// Bytes returns the approximate heap size of the row.
func (r Row) Bytes() int {
	n := sliceBytes + (cap(r)-len(r))*(stringBytes+valueBytes)
	for i := range r {
		n += stringBytes + len(r[i].Name) + r[i].Value.bytes()
	}
	return n
}

// set replaces or appends a property.
func (r Row) set(name string, v Value) Row {
	for i := range r {
		if r[i].Name == name {
			r[i].Value = v
			return r
		}
	}
	return append(r, Cell{name, v})
}
