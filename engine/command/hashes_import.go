package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// HIMPORT SET stores a hash of fields that its connection has named before. A connection's names are the server's business, which makes of the
// command a HIMPORT PAIRS: so it stands in the log.
var hashImportCommands = []Command{
	{
		Name: "HIMPORT", Arity: -2,
		Group: "hash", Since: "8.10.0", Summary: "Commands that store many hashes with the same fields.",
		Sub: []Command{
			{
				Name: "PAIRS", Arity: -5, Flags: Write | DenyOOM, Keys: keyOfSub(OW | Update), Do: hImportPairs,
				Group: "hash", Since: "8.10.0", Summary: "Stores a hash in place of what the key held.",
				Syntax: "key data(field value)...", Complexity: "O(N)",
			},
			{
				Name: "SET", Arity: -5, Flags: Write | DenyOOM | NoScript, Keys: keyOfSub(OW | Update), Do: hImportSet,
				Group: "hash", Since: "8.10.0", Summary: "Stores a hash of the fields of a fieldset in place of what the key held.",
				Syntax: "key fieldset-name value...", Complexity: "O(N)",
			},
		},
	},
}

// NoFieldset is HIMPORT SET's error where the connection has prepared no fieldset of that name.
const NoFieldset = "ERR no such fieldset on this connection: name its fields with HIMPORT PREPARE first"

func hImportSet(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { w.Error(NoFieldset) }

func hImportPairs(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	pairs := args[3:]
	if len(pairs)%2 != 0 {
		w.Error("ERR wrong number of arguments for 'himport|pairs' command")
		return
	}
	tx.Clear(tx.DB(), args[2])
	h := tx.Hash(tx.DB(), args[2])
	for i := 0; i < len(pairs); i += 2 {
		h.Set(pairs[i], pairs[i+1])
	}
	addFieldsOfPairs(tx, pairs)
	tx.Tell(tx.DB(), args[2], eventHSet)
	w.Simple(reply.OK)
}
