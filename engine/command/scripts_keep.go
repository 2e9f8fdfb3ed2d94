package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
)

// keepTexts is the name of the internal command
//
//	LARDER.KEEPTEXTS source permissions
//
// It adds the constants of a script to the state without running it. Either may be empty. A read-only script is not logged, but
// the tags of entries can then name its constants by their hashes too (calltag.Tag.Reads).
const keepTexts = internalPrefix + "KEEPTEXTS"

var keepTextsCommands = []Command{
	{
		Name: keepTexts, Arity: 3, Flags: Write, Do: keepScriptTexts,
		Group: "scripting", Since: "8.0.0", Summary: "Stores the source of a script, and the permissions of its user.",
	},
}

func keepScriptTexts(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args[1]) > 0 {
		if p := script.ProgramOf(args[1]); MayKeep(p) {
			tx.KeepScript(p.Hash, p.Source())
		}
	}
	if len(args[2]) > 0 {
		loggedLimits(tx, args[2])
	}
	w.Simple(reply.OK)
}

// AbbreviateRead is Abbreviate for a call that is not logged, and so cannot add its constants to the state. It also returns the
// commands that would do that, for the constants that are worth keeping. Those do not alias args.
func (a Abbreviator) AbbreviateRead(cmd *Command, args [][]byte) (abbreviated [][]byte, keep [][][]byte) {
	a.isRead = true
	a.abbreviate(cmd, args)
	return a.args, a.keep
}

// requestKeep adds a command to the result of AbbreviateRead.
func (a *Abbreviator) requestKeep(source, limits []byte) {
	a.keep = append(a.keep, [][]byte{[]byte(keepTexts), source, limits})
}
