// Package dependency names the ways in which a request can depend on the placement of databases. Routing finds them, and
// package cluster counts them.
package dependency

// Kind is the way in which a request depends on the placement of databases.
type Kind string

// These need a database to be whole.
const (
	SplitCommand         Kind = "split-command"         // MGET, MSET or the like, across slots
	SimpleTransaction    Kind = "simple-transaction"    // a transaction across slots that only sets, expires or deletes keys
	DivisibleTransaction Kind = "divisible-transaction" // any other that can be split
	CaughtScriptCall     Kind = "caught-script-call"    // a script catches the error that a call would get
	CrossSlotCommand     Kind = "cross-slot-command"
	CrossSlotExec        Kind = "cross-slot-transaction" // includes the watched keys
	UndeclaredKeys       Kind = "undeclared-keys"        // a script uses a key outside the slot of its declared keys
	KeyPatterns          Kind = "key-patterns"           // BY and GET of SORT
	NestedWholeCommand   Kind = "whole-database"         // KEYS, FLUSHDB or the like, in a transaction or script
	ChangeFeed           Kind = "feed"
)

// CrossDatabase needs two databases to be whole on the same shard.
const CrossDatabase Kind = "cross-database"

// These need a cluster with one shard.
const (
	NestedGlobalCommand Kind = "all-databases" // FLUSHALL or a change of functions, in a transaction or script
	RedisReplica        Kind = "redis-replica"
	RDBBackup           Kind = "rdb-backup"
	RunningImport       Kind = "import"
)

// NeedsOneShard reports whether a second shard breaks the dependency, whichever databases it holds.
func (k Kind) NeedsOneShard() bool {
	return k == NestedGlobalCommand || k == RedisReplica || k == RDBBackup || k == RunningImport
}
