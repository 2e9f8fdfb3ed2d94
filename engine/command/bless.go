package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// BLESS protects keys from eviction.
var blessCommands = []Command{
	{
		Name: "BLESS", Arity: -2,
		Group: "generic", Since: "8.12.0", Summary: "Commands that protect keys from eviction.",
		Sub: []Command{
			{
				Name: "CLEAR", Arity: 4, Flags: Write | Fast, Keys: keyOfSub(RW), Do: blessClear,
				Group: "generic", Since: "8.12.0", Summary: "Lets a key be evicted again.",
				Syntax: "key no-evict{NO-EVICT}", Complexity: "O(log(N))", Extra: "-keyspace dangerous",
			},
			{
				Name: "GET", Arity: 3, Flags: ReadOnly | Fast, Keys: keyOfSub(RO), Do: blessGet,
				Group: "generic", Since: "8.12.0", Summary: "Returns what protects a key.",
				Syntax: "key", Complexity: "O(log(N))",
			},
			{
				Name: "SCAN", Arity: -4, Flags: ReadOnly, Do: blessScan,
				Group: "generic", Since: "8.12.0", Summary: "Lists protected keys in steps, each from the cursor that the last one returned.",
				Syntax: "cursor no-evict{NO-EVICT} [COUNT count]", Complexity: "O(N)",
				Tips: []string{"nondeterministic_output", "request_policy:special", "response_policy:special"},
			},
			{
				Name: "SET", Arity: 4, Flags: Write | DenyOOM | Fast, Keys: keyOfSub(RW), Do: blessSet,
				Group: "generic", Since: "8.12.0", Summary: "Protects a key from eviction.",
				Syntax: "key no-evict{NO-EVICT}", Complexity: "O(log(N))", Extra: "-keyspace dangerous",
			},
		},
	},
}

const noEvict = "NO-EVICT"

func blessSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) { bless(tx, args, w, true) }

func blessClear(tx *keyspace.Tx, args [][]byte, w reply.Writer) { bless(tx, args, w, false) }

func bless(tx *keyspace.Tx, args [][]byte, w reply.Writer, kept bool) {
	if !isWord(args[3], noEvict) {
		w.Error(reply.Syntax)
		return
	}
	if _, there := tx.Peek(tx.DB(), args[2]); !there {
		w.Error(reply.NoSuchKey)
		return
	}
	changed := tx.Keep(tx.DB(), args[2], kept)
	if changed {
		script, event := blessKey, eventBless
		if !kept {
			script, event = unblessKey, eventUnbless
		}
		tx.Tell(tx.DB(), args[2], event)
		if r := recordingOf(tx); r != nil {
			r.effect(tx.DB(), []byte("EVAL"), []byte(script), []byte("1"), args[2])
		}
	}
	replyFound(changed, w)
}

// Scripts that do so where the server knows BLESS.
const (
	blessKey   = "redis.pcall('BLESS','SET',KEYS[1],'NO-EVICT')"
	unblessKey = "redis.pcall('BLESS','CLEAR',KEYS[1],'NO-EVICT')"
)

func blessGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if _, there := tx.Peek(tx.DB(), args[2]); !there {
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

// blessedAtOnce is how many keys a step of BLESS SCAN looks at, unless COUNT says it.
const blessedAtOnce = 1024

func blessScan(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	cursor, ok := cursorArg(args[2])
	if !ok {
		w.Error(invalidCursor)
		return
	}
	count := int64(blessedAtOnce)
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
	next := tx.ScanNotes(tx.DB(), cursor, int(min(count, 1<<20)), noted.add)
	for key := range noted.all {
		if _, there := tx.Peek(tx.DB(), key); there && tx.IsKept(tx.DB(), key) {
			found.Add(key)
		}
	}
	replyScan(&found, next, w)
}
