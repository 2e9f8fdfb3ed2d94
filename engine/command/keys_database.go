package command

import (
	"math"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// databaseCommands operate on whole databases.
var databaseCommands = []Command{
	{
		Name: "DBSIZE", Arity: 1, Flags: ReadOnly | Fast, Do: dbSize, Traits: coversKeyspace,
		Group: "server", Since: "1.0.0", Summary: "Counts the keys of the selected database.",
		Complexity: "O(1)", Extra: "keyspace", Tips: []string{"request_policy:all_shards", "response_policy:agg_sum"},
	},
	{
		Name: "FLUSHALL", Arity: -1, Flags: Write | TouchesAll, Do: flushAll, Traits: coversKeyspace | FreesSpace | AllowedDuringImport | usesAllDatabases,
		Group: "server", Since: "1.0.0", Summary: "Deletes all keys in all databases.",
		Syntax: "[async{ASYNC@4.0.0|SYNC@6.2.0}]", Complexity: "O(N)",
		Extra: "keyspace dangerous", Tips: []string{"request_policy:all_shards", "response_policy:all_succeeded"},
	},
	{
		Name: "FLUSHDB", Arity: -1, Flags: Write | TouchesAll, Do: flushDB, Traits: coversKeyspace | FreesSpace,
		Group: "server", Since: "1.0.0", Summary: "Deletes all keys in the selected database.",
		Syntax: "[async{ASYNC@4.0.0|SYNC@6.2.0}]", Complexity: "O(N)",
		Extra: "keyspace dangerous", Tips: []string{"request_policy:all_shards", "response_policy:all_succeeded"},
	},
	{
		Name: "SWAPDB", Arity: 3, Flags: Write | Fast | TouchesAll, Do: swapDB,
		databaseArgs: argsAt(1, 2), clusterError: notInCluster("SWAPDB"),
		Group: "server", Since: "4.0.0", Summary: "Swaps the contents of two databases for all clients.",
		Syntax: "index1 index2", Complexity: "O(N)",
		Extra: "keyspace dangerous",
	},
}

func dbSize(tx *keyspace.Tx, _ [][]byte, w reply.Writer) {
	w.Int(tx.Len(tx.DB()))
}

// checkFlushArgs validates the optional ASYNC or SYNC argument, and writes the error if it is invalid. The two modes
// are equivalent: the keys disappear immediately, and their memory is freed in the background.
func checkFlushArgs(args [][]byte, w reply.Writer) bool {
	if len(args) == 1 || len(args) == 2 && (isWord(args[1], "ASYNC") || isWord(args[1], "SYNC")) {
		return true
	}
	w.Error(reply.Syntax)
	return false
}

func flushDB(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if !checkFlushArgs(args, w) {
		return
	}
	tx.Flush(tx.DB())
	w.Simple(reply.OK)
}

func flushAll(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if !checkFlushArgs(args, w) {
		return
	}
	tx.FlushAll()
	w.Simple(reply.OK)
}

func swapDB(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	a, ok := swapDBArg(w, args[1], "ERR invalid first DB index")
	if !ok {
		return
	}
	b, ok := swapDBArg(w, args[2], "ERR invalid second DB index")
	if !ok {
		return
	}
	limit := databasesFor(args[0])
	if a < 0 || a >= limit || b < 0 || b >= limit {
		w.Error(reply.DBOutOfRange)
		return
	}
	if o := tx.Ownership(); a != b && o.ByDatabase() && (o.Of(int(a)) != nil || o.Of(int(b)) != nil) {
		w.Error(CrossShard(int(a), int(b)))
		return
	}
	if a != b && (tx.Feeds().InDatabase(int(a)) || tx.Feeds().InDatabase(int(b))) {
		w.Error(errFeedSwap)
		return
	}
	if a != b {
		tx.Swap(int(a), int(b))
	}
	w.Simple(reply.OK)
}

// swapDBArg parses a database number of SWAPDB as a 32-bit integer. On failure it writes msg and returns false.
func swapDBArg(w reply.Writer, arg []byte, msg string) (n int64, ok bool) {
	n, ok = intArgOr(w, arg, msg)
	if ok && (n < math.MinInt32 || n > math.MaxInt32) {
		w.Error(msg)
		return 0, false
	}
	return n, ok
}
