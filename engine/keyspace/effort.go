package keyspace

const (
	effortOfNode    = 512      // finding a node of a large collection is worth so many bytes that are read
	effortOfWriting = 8        // and a byte that is written, into fresh memory
	effortOfJoining = 4        // and a byte of a string whose pieces are put together
	effortOfElement = 384      // and an element of a collection that a command goes through
	effortOfCopying = 24 << 10 // and copying a node of one
)

// Effort is how many bytes of values were looked at or written since it was asked last, about. It follows from the state and the
// commands alone: what is in memory, and where, does not show. Transactions off the log may leave some out.
func (tx *Tx) Effort() (n int) {
	n, tx.effort = tx.effort, 0
	return n
}

// Strive notes effort that shows neither in values nor in nodes.
func (tx *Tx) Strive(bytes int) { tx.effort += bytes }

// Uncounted calls read without counting its effort. It is for reads that earlier releases did not do in the same command: the budget of a
// logged script must end at the same point in every release.
func (tx *Tx) Uncounted(read func()) {
	effort := tx.effort
	read()
	tx.effort = effort
}

// StriveMore is Strive for what the first releases did not count: entries of level 1 count it neither.
func (tx *Tx) StriveMore(bytes int) {
	if tx.level >= 2 {
		tx.effort += bytes
	}
}

// StriveToWrite is StriveMore for bytes that are written into fresh memory.
func (tx *Tx) StriveToWrite(bytes int) { tx.StriveMore(bytes * effortOfWriting) }

// StriveFor is StriveMore for a command that does with so many elements what takes several times as long as going through them: it sorts them,
// looks up other keys by them, or computes distances.
func (tx *Tx) StriveFor(elements int) { tx.StriveMore(elements * effortOfElement * 4) }

// SetPatience says how much effort a script has left for its next command. Others have no bound.
func (tx *Tx) SetPatience(effort int) { tx.patience = effort }

// Exhausted says whether a script's command may stop before its end: the script has no effort left, or was stopped, and does not see the
// reply.
func (tx *Tx) Exhausted() bool {
	return tx.patience > 0 && tx.effort > tx.patience || tx.stop != nil && tx.stop() != nil
}

// Passed implements collection.Home.
func (h *home) Passed(n int) { h.tx.StriveMore(n * effortOfElement) }
