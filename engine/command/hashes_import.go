package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// hashImportCommands bulk-load hashes. HIMPORT SET takes the field names from a fieldset that the connection has
// prepared. Fieldsets are connection state, so the server rewrites the command to HIMPORT PAIRS before logging it.
var hashImportCommands = []Command{
	{
		Name: "HIMPORT", Arity: -2,
		Group: "hash", Since: "8.10.0", Summary: "Bulk-loads hashes with the same field names.",
		Sub: []Command{
			{
				Name: "PAIRS", Arity: -5, Flags: Write | DenyOOM, Keys: subcommandKey(OW | Update), Do: hImportPairs,
				Group: "hash", Since: "8.10.0", Summary: "Replaces a key with a hash of the given fields and values.",
				Syntax: "key data(field value)...", Complexity: "O(N)",
			},
			{
				Name: "SET", Arity: -5, Flags: Write | DenyOOM | NoScript, Keys: subcommandKey(OW | Update), Do: hImportSet,
				Group: "hash", Since: "8.10.0", Summary: "Replaces a key with a hash whose field names come from a prepared fieldset.",
				Syntax: "key fieldset-name value...", Complexity: "O(N)",
			},
		},
	},
}

// NoFieldset is the error of HIMPORT SET if the connection has not prepared the named fieldset.
const NoFieldset = "ERR no such fieldset on this connection: name its fields with HIMPORT PREPARE first"

// hImportSet always fails. It runs only if the server found no fieldset with which to rewrite the command.
func hImportSet(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { w.Error(NoFieldset) }

// hImportPairs replaces the value at the key with a hash of the given fields and values.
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
