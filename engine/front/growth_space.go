package front

// The size of a namespace is its growth since the front was created, plus the size that it had then. That size is zero
// unless the store had keys, in which case the caller measures it later.

// Accuracy specifies how the size of a namespace was determined.
type Accuracy uint8

// The values of Accuracy, from the least to the most accurate.
const (
	Unmeasured Accuracy = iota
	Extrapolated
	Counted
)

// Growth returns the bytes by which a namespace of keys, including its nodes, has grown since the front was created.
func (sp *Space) Growth() int64 { return sp.growth + sp.Nodes.growth }

// Size returns the bytes of a namespace of keys, including its nodes, in the unit of Growth. Until SetInitialSize has been
// called, a namespace with keys is Unmeasured, and its size is 0.
func (sp *Space) Size() (bytes int64, accuracy Accuracy) {
	switch {
	case sp.live == 0:
		return 0, Counted
	case sp.accuracy == Unmeasured:
		return 0, Unmeasured
	}
	return max(sp.initialSize+sp.Growth(), 0), sp.accuracy
}

// SetInitialSize records the size of a namespace at the time when its Growth was zero.
func (sp *Space) SetInitialSize(bytes int64, accuracy Accuracy) {
	sp.initialSize, sp.accuracy = bytes, accuracy
}

// TransferSize makes bytes count for the namespace to instead of sp.
func (sp *Space) TransferSize(to *Space, bytes int64) {
	sp.growth -= bytes
	to.growth += bytes
}

// NoteGuess records that Growth has changed by an estimate, so that the size has to be measured again.
func (sp *Space) NoteGuess() { sp.guesses, sp.accuracy = sp.guesses+1, min(sp.accuracy, Extrapolated) }

// Guesses returns the number of calls of NoteGuess.
func (sp *Space) Guesses() int64 { return sp.guesses }
