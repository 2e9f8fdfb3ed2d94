package session

// Functions returns the number of function libraries and functions on this node, and their size in bytes. Each shard
// has its own copy. The copies are equal if clients have loaded the libraries on every node, so the result is the
// maximum over the shards.
func (h *Host) Functions() (libraries, functions, bytes int) {
	for _, sh := range h.Node.Local() {
		l, f, b := sh.Engine.Keys().Libraries().Counts()
		libraries, functions, bytes = max(libraries, l), max(functions, f), max(bytes, b)
	}
	return libraries, functions, bytes
}
