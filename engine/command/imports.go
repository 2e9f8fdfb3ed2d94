package command

import (
	"fmt"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
)

// importCommands store the progress of a live import. The importer writes its progress in the same transaction as the
// source server's commands, so no command is applied twice or skipped, even after a crash. The format of the progress
// is up to the importer.
//
// The key is the name that keyspace.ProgressName returns for a slot. Other commands do not see the progress as a key,
// but WATCH on that name in database 0 detects whether another importer has advanced it. With the name that
// keyspace.ClaimName returns, the progress concerns only the selected database, and is watched there.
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

// SeedName is the name under which IMPORT.GET gives an importer the hash seed, for a keyspace.ElementSorter.
const SeedName = "larder:seed"

func isProgressName(name []byte) bool {
	return string(name) == keyspace.ProgressName(keyspace.Slot(name))
}

// isClaimName also accepts the name of an existing claim at a lower level, which a leader writes until it has the cluster metadata.
func isClaimName(tx *keyspace.Tx, name []byte) bool {
	return (tx.Level() >= keyspace.ClaimLevel || tx.IsClaimed(tx.DB())) && keyspace.IsClaimName(name)
}

func importGet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var text []byte
	switch name := args[1]; {
	case isProgressName(name):
		text = tx.Progress(name)
	case isClaimName(tx, name):
		text = tx.Claim(tx.DB(), name)
	case string(name) == SeedName && tx.Importer() && tx.Level() >= keyspace.ClaimLevel:
		text = strconv.AppendUint(nil, tx.HashSeed(), 10)
	default:
		w.Error(errProgressName)
		return
	}
	if text == nil {
		w.Null()
		return
	}
	w.Bulk(text)
}

// importSet implements IMPORT.SET. It rejects new progress from a connection that is no longer in import mode, because
// the earlier commands of its transaction then ran without seeing expired keys.
func importSet(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	name, text := args[1], args[2]
	switch isClaim := isClaimName(tx, name); {
	case !isClaim && !isProgressName(name):
		w.Error(errProgressName)
	case len(text) > maxProgressBytes:
		w.Error(errProgressTooLong)
	case len(text) > 0 && !tx.Importer():
		w.Error(errNotImporter)
	case isClaim:
		tx.SetClaim(tx.DB(), name, text)
		w.Simple(reply.OK)
	default:
		tx.SetProgress(name, text)
		w.Simple(reply.OK)
	}
}

// DatabaseClaimed returns the error for a write to a database that an import has claimed.
func DatabaseClaimed(db int) string {
	return fmt.Sprintf("%s Database %d is being imported: see larder import status.", ReadOnlyReplica, db)
}

// ClaimRefusal returns the error for a call that would change a claimed database, or "". selected is the client's database, and
// args is nil if the arguments are not known.
func (c *Command) ClaimRefusal(args [][]byte, selected int, isClaimed func(db int) bool) string {
	if c.Flags&Write == 0 || c.Flags&Libraries != 0 || c.Has(AllowedDuringImport|ignoresSelection) {
		return ""
	}
	var buffer [2]rights.DatabaseUse
	uses := append(buffer[:0], rights.DatabaseUse{DB: selected})
	if args != nil && c.databaseArgs != nil {
		uses = c.DatabaseAccess(args, selected, keyspace.Databases, buffer[:0])
	}
	for _, use := range uses {
		if isClaimed(use.DB) {
			return DatabaseClaimed(use.DB)
		}
	}
	return ""
}

// checkClaims returns the error for a script's write to a claimed database, or "". The server has checked only the database in
// which the script starts.
func (r *scriptRunner) checkClaims(cmd *Command, args [][]byte) string {
	if r.db == r.firstDB && cmd.databaseArgs == nil || r.tx.Importer() {
		return ""
	}
	return cmd.ClaimRefusal(args, r.db, r.tx.IsClaimed)
}
