package command

import (
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// keyCommands operate on keys of any type. The commands for scanning, serialization, introspection, whole databases and
// TTLs have their own files.
var keyCommands = []Command{
	{
		Name: "COPY", Arity: -3, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: twoKeys(RO|Access, OW|Update), Do: copyKey,
		Traits: CrossesDatabases, databaseArgs: copyDatabaseArgs, clusterError: copyClusterError, record: verbatim,
		Group: "generic", Since: "6.2.0", Summary: "Copies the value of a key to another key.",
		Syntax: "source destination [DB destination-db] [REPLACE]", Complexity: "O(N)",
	},
	{
		Name: "DEL", Arity: -2, Flags: Write, Keys: allKeys(RM | Delete), Do: del,
		Traits: Deferrable | FreesSpace | ignoresStreams, blind: always, overwrites: always,
		Group: "generic", Since: "1.0.0", Summary: "Deletes keys and returns the number deleted.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"request_policy:multi_shard", "response_policy:agg_sum"},
	},
	{
		Name: "EXISTS", Arity: -2, Flags: ReadOnly | Fast, Keys: allKeys(RO), Do: exists,
		Traits: ignoresStreams, blind: always,
		Group: "generic", Since: "1.0.0", Summary: "Counts how many of the given keys exist. A repeated key counts each time.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"request_policy:multi_shard", "response_policy:agg_sum"},
	},
	{
		Name: "MOVE", Arity: 3, Flags: Write | Fast, Keys: oneKey(RW | Access | Update), Do: moveKey,
		Traits: Renames | CrossesDatabases, databaseArgs: argsAt(2), clusterError: notInCluster("MOVE"), record: verbatim,
		Group: "generic", Since: "1.0.0", Summary: "Moves a key from the selected database to another one.",
		Syntax: "key db", Complexity: "O(1)",
	},
	{
		Name: "RENAME", Arity: 3, Flags: Write, Keys: twoKeys(RW|Access|Delete, OW|Update), Do: rename,
		Traits: Renames, record: verbatim,
		Group: "generic", Since: "1.0.0", Summary: "Renames a key, overwriting the destination if it exists.",
		Syntax: "key newkey", Complexity: "O(1)",
	},
	{
		Name: "RENAMENX", Arity: 3, Flags: Write | Fast, Keys: twoKeys(RW|Access|Delete, OW|Insert), Do: renameNX,
		Traits: Renames, record: verbatim,
		Group: "generic", Since: "1.0.0", Summary: "Renames a key unless the destination exists.",
		Syntax: "key newkey", Complexity: "O(1)",
	},
	{
		Name: "TOUCH", Arity: -2, Flags: ReadOnly | Fast, Keys: allKeys(RO), Do: touch, Traits: AlwaysTouches,
		Group: "generic", Since: "3.2.1", Summary: "Updates the last access time of keys and returns how many exist.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"request_policy:multi_shard", "response_policy:agg_sum"},
	},
	{
		Name: "TYPE", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: typeOf, blind: always,
		Group: "generic", Since: "1.0.0", Summary: "Returns the data type of a key.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "UNLINK", Arity: -2, Flags: Write | Fast, Keys: allKeys(RM | Delete), Do: del,
		Traits: Deferrable | FreesSpace | ignoresStreams, blind: always, overwrites: always,
		Group: "generic", Since: "4.0.0", Summary: "Deletes keys. Equivalent to DEL.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"request_policy:multi_shard", "response_policy:agg_sum"},
	},
}

// errSameObject is the reply to moving or copying a key onto itself.
const errSameObject = "ERR source and destination objects are the same"

// twoKeys returns the specifications of two keys at positions 1 and 2.
func twoKeys(source, destination KeyUse) []KeySpec {
	return []KeySpec{
		{First: 1, Last: 1, Step: 1, Use: source},
		{First: 2, Last: 2, Step: 1, Use: destination},
	}
}

func del(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var n int64
	for _, key := range args[1:] {
		tx.Recycle()
		if tx.Delete(tx.DB(), key) {
			tx.Tell(tx.DB(), key, keyspace.Deleted)
			n++
		}
	}
	tx.CountChanges(int(n))
	w.Int(n)
}

func exists(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var n int64
	for _, key := range args[1:] {
		tx.Recycle()
		if _, ok := tx.PeekHead(tx.DB(), key); ok {
			n++
		}
	}
	w.Int(n)
}

func touch(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var n int64
	for _, key := range args[1:] {
		tx.Recycle()
		if _, ok := tx.Get(tx.DB(), key); ok {
			n++
		}
	}
	w.Int(n)
}

func typeOf(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	e, _ := tx.PeekHead(tx.DB(), args[1]) // a missing key has the zero kind, "none"
	w.Simple(e.Kind.String())
}

func rename(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	source, destination := args[1], args[2]
	if _, ok := tx.Get(tx.DB(), source); !ok {
		w.Error(reply.NoSuchKey)
		return
	}
	if string(source) != string(destination) {
		renameKey(tx, source, destination)
	}
	w.Simple(reply.OK)
}

func renameNX(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	source, destination := args[1], args[2]
	_, taken := tx.Peek(tx.DB(), destination)
	_, ok := tx.Get(tx.DB(), source)
	switch {
	case !ok:
		w.Error(reply.NoSuchKey)
	case taken: // includes renaming a key to itself
		w.Int(0)
	default:
		renameKey(tx, source, destination)
		w.Int(1)
	}
}

// renameKey renames an existing key, overwrites the destination, and emits the events.
func renameKey(tx *keyspace.Tx, source, destination []byte) {
	tx.Move(tx.DB(), source, tx.DB(), destination)
	tx.Tell(tx.DB(), source, eventRenameFrom)
	tx.Tell(tx.DB(), destination, eventRenameTo)
}

func copyKey(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	to, replace := tx.DB(), false
	for i := 3; i < len(args); i++ {
		switch {
		case isWord(args[i], "REPLACE"):
			replace = true
		case isWord(args[i], "DB") && i+1 < len(args):
			var ok bool
			if to, ok = dbArg(args, i+1, w); !ok {
				return
			}
			i++
		default:
			w.Error(reply.Syntax)
			return
		}
	}
	source, destination := args[1], args[2]
	if to == tx.DB() && string(source) == string(destination) {
		w.Error(errSameObject)
		return
	}
	if !tx.OwnsIn(to, destination) {
		w.Error(CrossShard(tx.DB(), to))
		return
	}
	tx.TellMisses(false)
	_, taken := tx.Peek(to, destination)
	tx.TellMisses(true)
	e, ok := tx.Get(tx.DB(), source)
	if !ok || taken && !replace {
		w.Int(0)
		return
	}
	tx.Copy(tx.DB(), source, to, destination, e.Expire)
	tx.Tell(to, destination, eventCopyTo)
	w.Int(1)
}

func moveKey(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	key := args[1]
	to, ok := dbArg(args, 2, w)
	if !ok {
		return
	}
	if to == tx.DB() {
		w.Error(errSameObject)
		return
	}
	if !tx.OwnsIn(to, key) {
		w.Error(CrossShard(tx.DB(), to))
		return
	}
	_, taken := tx.Peek(to, key)
	if _, ok := tx.Get(tx.DB(), key); !ok || taken {
		w.Int(0)
		return
	}
	tx.Move(tx.DB(), key, to, key)
	tx.Tell(tx.DB(), key, eventMoveFrom)
	tx.Tell(to, key, eventMoveTo)
	w.Int(1)
}

// intInRangeArg parses an integer in [lowest, highest]. On failure it writes the error and returns false.
func intInRangeArg(w reply.Writer, arg []byte, lowest, highest int64) (n int64, ok bool) {
	n, ok = intArg(w, arg)
	if ok && (n < lowest || n > highest) {
		w.Error("ERR value is out of range, value must between " +
			strconv.FormatInt(lowest, 10) + " and " + strconv.FormatInt(highest, 10))
		return 0, false
	}
	return n, ok
}

// sanitizeForError returns an argument for use in an error reply: cut at the first NUL, with line breaks replaced by
// spaces.
func sanitizeForError(arg []byte) string {
	s, _, _ := strings.Cut(string(arg), "\x00")
	return strings.NewReplacer("\r", " ", "\n", " ").Replace(s)
}
