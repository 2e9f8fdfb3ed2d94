package keyspace

// Effort is measured in bytes read. These constants give the equivalent cost of other work.
const (
	effortOfNode    = 512      // looking up a node of a large collection
	effortOfWriting = 8        // writing one byte to newly allocated memory
	effortOfJoining = 4        // joining one byte of a string that is stored in pieces
	effortOfElement = 384      // iterating over one element of a collection
	effortOfCopying = 24 << 10 // copying one node
)

// Effort returns the approximate work done since the previous call, in bytes read, and resets the counter. It depends
// only on the state and the commands, never on which data is resident. Transactions outside Apply may undercount.
func (tx *Tx) Effort() (n int) {
	n, tx.effort = tx.effort, 0
	return n
}

// Strive adds effort that is not already counted through values or nodes.
func (tx *Tx) Strive(bytes int) { tx.effort += bytes }

// Uncounted calls read without counting its effort. It is for reads that earlier releases did not perform in the same
// command: a logged script must exhaust its budget at the same point in every release.
func (tx *Tx) Uncounted(read func()) {
	effort := tx.effort
	read()
	tx.effort = effort
}

// StriveMore is like Strive for work that the first releases did not count. It does nothing in entries of feature level
// 1.
func (tx *Tx) StriveMore(bytes int) {
	if tx.level >= 2 {
		tx.effort += bytes
	}
}

// StriveToWrite calls StriveMore with the cost of writing the given number of bytes to newly allocated memory.
func (tx *Tx) StriveToWrite(bytes int) { tx.StriveMore(bytes * effortOfWriting) }

// StriveFor calls StriveMore with the cost of expensive work on the given number of elements, such as sorting them,
// looking up other keys by them, or computing distances.
func (tx *Tx) StriveFor(elements int) { tx.StriveMore(elements * effortOfElement * 4) }

// SetPatience sets the effort that a script has left for its next command. Commands outside scripts have no limit.
func (tx *Tx) SetPatience(effort int) { tx.effortLimit = effort }

// Exhausted reports whether a command called by a script may return early, because the script has exceeded its effort
// limit or was stopped. The script never sees the reply.
func (tx *Tx) Exhausted() bool {
	return tx.effortLimit > 0 && tx.effort > tx.effortLimit || tx.stop != nil && tx.stop() != nil
}

// Passed implements collection.Home.
func (h *collectionHome) Passed(n int) { h.tx.StriveMore(n * effortOfElement) }
