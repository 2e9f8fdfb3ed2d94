package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// importCommands store the progress of a live import. The importer writes its progress in the same transaction as the
// source server's commands, so no command is applied twice or skipped, even after a crash. The format of the progress
// is up to the importer.
//
// The key is the name that keyspace.ProgressName returns for a slot. Other commands do not see the progress as a key,
// but WATCH on that name in database 0 detects whether another importer has advanced it.
var importCommands = []Command{
	{
		Name: "IMPORT.GET", Arity: 2, Flags: ReadOnly | Fast | NoScript, Keys: oneKey(RO | Access), Do: importGet,
		Group: "server", Since: "0.2.0", Summary: "Returns the progress that an importer has stored.", Syntax: "key", Complexity: "O(1)", Extra: "dangerous",
	},
	{
		Name: "IMPORT.SET", Arity: 3, Flags: Write | Fast | NoScript, Keys: oneKey(OW | Update), Do: importSet, Traits: AllowedDuringImport,
		Group: "server", Since: "0.2.0", Summary: "Stores the progress of an import. An empty value marks the import as finished.",
		Syntax: "key progress", Complexity: "O(1)", Extra: "dangerous",
	},
}

// maxProgressBytes limits the size of the stored progress. Changing it would change the results of logged commands.
const maxProgressBytes = 1024

// Errors of IMPORT.GET and IMPORT.SET.
const (
	errProgressName    = "ERR no import has this name"
	errProgressTooLong = "ERR the progress of an import has at most 1024 bytes"
	errNotImporter     = "ERR only an importer may say so: see CLIENT IMPORT-SOURCE"
)

// checkProgressName reports whether key is the progress name of its slot. Otherwise it writes the error.
func checkProgressName(key []byte, w reply.Writer) bool {
	if string(key) == keyspace.ProgressName(keyspace.Slot(key)) {
		return true
	}
	w.Error(errProgressName)
	return false
}

func importGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if !checkProgressName(args[1], w) {
		return
	}
	if text := tx.Progress(args[1]); text != nil {
		w.Bulk(text)
		return
	}
	w.Null()
}

// importSet implements IMPORT.SET. It rejects new progress from a connection that is no longer in import mode, because
// the earlier commands of its transaction then ran without seeing expired keys.
func importSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	switch name, text := args[1], args[2]; {
	case !checkProgressName(name, w):
	case len(text) > maxProgressBytes:
		w.Error(errProgressTooLong)
	case len(text) > 0 && !tx.Importer():
		w.Error(errNotImporter)
	default:
		tx.SetProgress(name, text)
		w.Simple(reply.OK)
	}
}
