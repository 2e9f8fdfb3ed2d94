package keyspace

// Admission is what the limits have decided so far about a transaction or script, whose writes they refuse all or not
// at all.
type Admission struct {
	Wrote   bool   // a write has been admitted
	Refusal string // the error with which a write has been refused
}

// Admission returns the state of the outermost running transaction or script, which resets it when it starts.
func (tx *Tx) Admission() *Admission { return &tx.admission }

// Modified reports whether the latest command has changed a key.
func (tx *Tx) Modified() bool { return tx.modified }
