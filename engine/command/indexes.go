package command

import (
	"errors"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// The names of the commands that change the definitions of search indexes. The server has validated the specification,
// so the result of an entry does not depend on the parser of any release.
//
//	LARDER.CREATEINDEX name specification
//	LARDER.DROPINDEX name
//
// Both reply 1 if they have changed the definitions, and 0 if there was nothing to change. LARDER.CREATEINDEX replies
// -1 if an index of that name has another specification.
const (
	CreateIndex = internalPrefix + "CREATEINDEX"
	DropIndex   = internalPrefix + "DROPINDEX"
)

var indexCommands = []Command{
	{
		Name: CreateIndex, Arity: 3, Flags: Write | DenyOOM, Do: createIndex,
		Group: "search", Since: "8.0.0", Summary: "Stores the definition of a search index.",
	},
	{
		Name: DropIndex, Arity: 2, Flags: Write, Do: dropIndex,
		Group: "search", Since: "8.0.0", Summary: "Removes the definition of a search index.",
	},
}

func createIndex(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	d := keyspace.IndexDefinition{Name: string(args[1]), Spec: string(args[2])}
	err := tx.CreateIndex(d)
	switch spec, _ := tx.Index(d.Name); {
	case err == nil:
		w.Int(1)
	case !errors.Is(err, keyspace.ErrIndexExists):
		w.Error("ERR " + err.Error())
	case spec == d.Spec:
		w.Int(0)
	default:
		w.Int(-1)
	}
}

func dropIndex(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if tx.DropIndex(string(args[1])) {
		w.Int(1)
	} else {
		w.Int(0)
	}
}
