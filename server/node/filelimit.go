package node

import "math"

// How the file descriptors of this process are shared. The log, the stores and the connections between nodes need theirs whatever
// happens: a store that cannot open a table is a failing disk. The stores' tables get what clients leave, at least a few, since they
// can be closed and opened again. Clients get the rest: maxclients is lowered to it at the start, and further connections are refused.

const (
	NodeFiles   = 32 // open whatever there is: the log, terms and votes, listeners, event loops, outputs; with some to spare
	StoreFiles  = 14 // of each shard's store, beside its tables: its locks and folders, and what it is writing
	PeerFiles   = 4  // of each shard for each node that has a replica
	LeastTables = 48
	MostTables  = 1024
	Refusals    = 16 // connections that are told that there are too many, at a time
	WebFiles    = 32 // connections to the metrics port, the admin API and the console, together
)

// Where the system allows more, tables and value files also get a part of the rest, so that a large store need not reopen them for each read.
const (
	extraTablesPart = 4
	maxExtraTables  = 15 << 10
)

// LoneFiles is what a node with one shard and no other nodes needs beside tables and clients: that of the cluster counts too.
const LoneFiles = NodeFiles + 2*StoreFiles + Refusals + WebFiles

// FileLimit is how many files this process may have open, after an attempt to make it wanted, and why it is not, if so.
func FileLimit(wanted int64) (limit int64, err error) {
	l, err := raiseFileLimit(uint64(wanted))
	if l == 0 || l > math.MaxInt64 { // nobody knows, or there is none
		l = math.MaxInt64
	}
	return int64(l), err
}

// TableFiles is how many tables and value files of its stores a node may keep open beside so many clients.
func TableFiles(limit, maxclients int64) int64 {
	spare := limit - LoneFiles - maxclients
	return min(max(spare, LeastTables), MostTables) + min(max(spare-MostTables, 0)/extraTablesPart, maxExtraTables)
}
