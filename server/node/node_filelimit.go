package node

import (
	"math"

	"github.com/larder-db/larder/internal/sys/cpus"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// The process's file descriptors are divided as follows. The log, the stores and the connections between nodes have
// priority, because a store that cannot open a file behaves like a failing disk. Store tables can be closed and
// reopened, so they get the descriptors that maxclients leaves, but at least LeastTables. Clients get the rest:
// maxclients is lowered to fit at startup, and further connections are refused.

const (
	NodeFiles  = 32 // always open: the log, raft.db, listeners, two event loops and outputs, plus some spares
	StoreFiles = 14 // per store, excluding tables: locks, directories and files being written
	PeerFiles  = 5  // per shard, for each node that has a replica: Raft's connections, and a share of the links
	// minimum for open tables and value files
	LeastTables = 48
	// their maximum, unless the limit leaves room for more; see TableFiles
	MostTables = 1024
	Refusals   = 16 // connections that are concurrently being refused for exceeding maxclients
	WebFiles   = 32 // connections to the metrics port, the admin API and the console, together
)

// If the system's limit is generous, tables and value files also get a part of the surplus, so that a large store need
// not reopen them for each read.
const (
	extraTablesDivisor = 4
	maxExtraTables     = 15 << 10
)

// LoneFiles is the number of descriptors that a single node with one shard needs besides tables, clients and further event
// loops. It includes the meta group's store.
const LoneFiles = NodeFiles + 2*StoreFiles + Refusals + WebFiles

// FileLimit tries to raise the process's limit on open files to wanted, and returns the resulting limit. The error
// explains why the limit is lower than wanted.
func FileLimit(wanted int64) (limit int64, err error) {
	l, err := process.RaiseFileLimit(uint64(wanted))
	if l == 0 || l > math.MaxInt64 { // unknown or unlimited
		l = math.MaxInt64
	}
	return int64(l), err
}

// TableFiles returns how many tables and value files the stores may keep open, given the limit on open files and
// maxclients.
func TableFiles(limit, maxclients int64) int64 {
	spare := limit - LoneFiles - maxclients
	return min(max(spare, LeastTables), MostTables) + min(max(spare-MostTables, 0)/extraTablesDivisor, maxExtraTables)
}

// eventLoopCount returns the number of event loops for the process's current limits.
func eventLoopCount(v *config.Values) int {
	limit, _ := FileLimit(0)
	return governor.EventLoops(v.IOThreads, cpus.Count(), v.MemoryBudget(), limit)
}
