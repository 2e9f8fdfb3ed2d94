package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// An importer of a server in use stores its progress in the same transaction as that server's commands. So nothing is done twice or
// left out, even after a crash. The text of the progress is up to the importer.
//
// The key is one of those that keyspace.ProgressName gives, a name for each slot. No command sees a key there, and WATCH in database 0
// tells whether somebody else has gone on with the import.
var importCommands = []Command{
	{
		Name: "IMPORT.GET", Arity: 2, Flags: ReadOnly | Fast | NoScript, Keys: oneKey(RO | Access), Do: importGet,
		Group: "server", Since: "0.2.0", Summary: "Returns what an importer has noted.", Syntax: "key", Complexity: "O(1)", Extra: "dangerous",
	},
	{
		Name: "IMPORT.SET", Arity: 3, Flags: Write | Fast | NoScript, Keys: oneKey(OW | Update), Do: importSet,
		Group: "server", Since: "0.2.0", Summary: "Notes how far an import is. An empty text says that it is over.",
		Syntax: "key progress", Complexity: "O(1)", Extra: "dangerous",
	},
}

// mostProgress bounds what is noted, bytes. It is part of what the log means.
const mostProgress = 1024

// The errors of IMPORT.SET.
const (
	noProgressName = "ERR no import has this name"
	longProgress   = "ERR the progress of an import has at most 1024 bytes"
	notImporter    = "ERR only an importer may say so: see CLIENT IMPORT-SOURCE"
)

// importName says whether an import can have the name.
func importName(key []byte, w reply.Writer) bool {
	if string(key) == keyspace.ProgressName(keyspace.Slot(key)) {
		return true
	}
	w.Error(noProgressName)
	return false
}

func importGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if !importName(args[1], w) {
		return
	}
	if text := tx.Progress(args[1]); text != nil {
		w.Bulk(text)
		return
	}
	w.Null()
}

// importSet is refused to a connection that does not count as an importer any more: earlier commands of its transaction saw no expired
// keys.
func importSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	switch name, text := args[1], args[2]; {
	case !importName(name, w):
	case len(text) > mostProgress:
		w.Error(longProgress)
	case len(text) > 0 && !tx.Importer():
		w.Error(notImporter)
	default:
		tx.SetProgress(name, text)
		w.Simple(reply.OK)
	}
}
