package command

// This file names the ways in which a request can depend on the placement of databases. Routing finds them, and
// package cluster counts them.

// Dependency is the way in which a request depends on the placement of databases.
type Dependency string

// These need a database to be whole.
const (
	SplitCommand         Dependency = "split-command"         // MGET, MSET or the like, across slots
	SimpleTransaction    Dependency = "simple-transaction"    // a transaction across slots that only sets, expires or deletes keys
	DivisibleTransaction Dependency = "divisible-transaction" // any other that can be split
	CaughtScriptCall     Dependency = "caught-script-call"    // a script catches the error that a call would get
	CrossSlotCommand     Dependency = "cross-slot-command"
	CrossSlotExec        Dependency = "cross-slot-transaction" // includes the watched keys
	UndeclaredKeys       Dependency = "undeclared-keys"        // a script uses a key outside the slot of its declared keys
	KeyPatterns          Dependency = "key-patterns"           // BY and GET of SORT
	NestedWholeCommand   Dependency = "whole-database"         // KEYS, FLUSHDB or the like, in a transaction or script
	ChangeFeed           Dependency = "feed"
)

// CrossDatabase needs two databases to be whole on the same shard.
const CrossDatabase Dependency = "cross-database"

// DatabaseImport needs a database to stay where it is.
const DatabaseImport Dependency = "database-import"

// These need a cluster with one shard.
const (
	NestedGlobalCommand Dependency = "all-databases" // FLUSHALL or a change of functions, in a transaction or script
	RedisReplica        Dependency = "redis-replica"
	RDBBackup           Dependency = "rdb-backup"
	RunningImport       Dependency = "import"
)

// NeedsOneShard reports whether a second shard breaks the dependency, whichever databases it holds.
func (k Dependency) NeedsOneShard() bool {
	return k == NestedGlobalCommand || k == RedisReplica || k == RDBBackup || k == RunningImport
}
