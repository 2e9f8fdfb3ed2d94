package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// blessCommands protect keys from eviction.
var blessCommands = []Command{
	{
		Name: "BLESS", Arity: -2, record: byHandler,
		Group: "generic", Since: "8.12.0", Summary: "Manages the protection of keys from eviction.",
		Sub: []Command{
			{
				Name: "CLEAR", Arity: 4, Flags: Write | Fast, Keys: subcommandKey(RW), Do: blessClear,
				Group: "generic", Since: "8.12.0", Summary: "Removes a key's protection from eviction.",
				Syntax: "key no-evict{NO-EVICT}", Complexity: "O(log(N))", Extra: "-keyspace dangerous",
			},
			{
				Name: "GET", Arity: 3, Flags: ReadOnly | Fast, Keys: subcommandKey(RO), Do: blessGet,
				Group: "generic", Since: "8.12.0", Summary: "Returns the protection flags of a key.",
				Syntax: "key", Complexity: "O(log(N))",
			},
			{
				Name: "SCAN", Arity: -4, Flags: ReadOnly, Do: blessScan, Traits: coversKeyspace,
				Group: "generic", Since: "8.12.0", Summary: "Iterates over the protected keys with a cursor.",
				Syntax: "cursor no-evict{NO-EVICT} [COUNT count]", Complexity: "O(N)",
				Tips: []string{"nondeterministic_output", "request_policy:special", "response_policy:special"},
			},
			{
				Name: "SET", Arity: 4, Flags: Write | DenyOOM | Fast, Keys: subcommandKey(RW), Do: blessSet,
				Group: "generic", Since: "8.12.0", Summary: "Protects a key from eviction.",
				Syntax: "key no-evict{NO-EVICT}", Complexity: "O(log(N))", Extra: "-keyspace dangerous",
			},
		},
	},
}

const noEvict = "NO-EVICT"

func blessSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) { setBlessed(tx, args, w, true) }

func blessClear(tx *keyspace.Tx, args [][]byte, w reply.Writer) { setBlessed(tx, args, w, false) }

// setBlessed implements BLESS SET and, if protect is false, BLESS CLEAR. It replies 1 if the key's protection changed.
func setBlessed(tx *keyspace.Tx, args [][]byte, w reply.Writer, protect bool) {
	if !isWord(args[3], noEvict) {
		w.Error(reply.Syntax)
		return
	}
	if _, exists := tx.Peek(tx.DB(), args[2]); !exists {
		w.Error(reply.NoSuchKey)
		return
	}
	changed := tx.Keep(tx.DB(), args[2], protect)
	if changed {
		script, event := blessScript, eventBless
		if !protect {
			script, event = unblessScript, eventUnbless
		}
		tx.Tell(tx.DB(), args[2], event)
		if r := recordingOf(tx); r != nil {
			r.effect(tx.DB(), []byte("EVAL"), []byte(script), []byte("1"), args[2])
		}
	}
	replyOneOrZero(changed, w)
}

// Scripts that replicate BLESS SET and BLESS CLEAR. They do nothing on a Redis without BLESS.
const (
	blessScript   = "redis.pcall('BLESS','SET',KEYS[1],'NO-EVICT')"
	unblessScript = "redis.pcall('BLESS','CLEAR',KEYS[1],'NO-EVICT')"
)

func blessGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if _, exists := tx.Peek(tx.DB(), args[2]); !exists {
		w.Error(reply.NoSuchKey)
		return
	}
	if !tx.IsKept(tx.DB(), args[2]) {
		w.Array(0)
		return
	}
	w.Array(1)
	w.BulkString(noEvict)
}

// defaultBlessScanCount is the number of keys that BLESS SCAN examines if COUNT is absent.
const defaultBlessScanCount = 1024

func blessScan(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	cursor, ok := cursorArg(args[2])
	if !ok {
		w.Error(errInvalidCursor)
		return
	}
	count := int64(defaultBlessScanCount)
	switch {
	case !isWord(args[3], noEvict) || len(args) != 4 && (len(args) != 6 || !isWord(args[4], "COUNT")):
		w.Error(reply.Syntax)
		return
	case len(args) == 6:
		if count, ok = intArg(w, args[5]); !ok {
			return
		}
		if count < 1 {
			w.Error(reply.Syntax)
			return
		}
	}
	var noted keyList
	found := reply.NewList(w)
	defer found.Close()
	next := tx.EncodeCursor(tx.ScanNotes(tx.DB(), tx.DecodeCursor(cursor), int(min(count, 1<<20)), noted.add))
	for key := range noted.all {
		if _, exists := tx.Peek(tx.DB(), key); exists && tx.IsKept(tx.DB(), key) {
			found.Add(key)
		}
		tx.Recycle()
	}
	replyScan(tx, &found, next, w)
}
