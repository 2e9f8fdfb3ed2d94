package command

import (
	"errors"
	"strings"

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

// The names of the commands that alter indexes and change aliases.
//
//	LARDER.ALTERINDEX name specification
//	LARDER.SETALIAS alias index ADD|UPDATE
//	LARDER.DROPALIAS alias
//
// They reply 1 if they have changed the definitions, 0 if there was nothing to change, or one of the refusals below.
const (
	AlterIndex = internalPrefix + "ALTERINDEX"
	SetAlias   = internalPrefix + "SETALIAS"
	DropAlias  = internalPrefix + "DROPALIAS"
)

// The replies with which LARDER.ALTERINDEX and LARDER.SETALIAS refuse a change.
const (
	DefinitionDiffers = -1 // the specification does not extend the index's, or ADD has found an alias of another index
	IndexIsAbsent     = -2
	AliasIsIndex      = -3
)

var indexCommands = []Command{
	{
		Name: CreateIndex, Arity: 3, Flags: Write | DenyOOM, Do: createIndex,
		Group: "search", Since: "8.0.0", Summary: "Stores the definition of a search index.",
	},
	{
		Name: DropIndex, Arity: 2, Flags: Write, Do: dropIndex, Traits: FreesSpace,
		Group: "search", Since: "8.0.0", Summary: "Removes the definition of a search index.",
	},
	{
		Name: AlterIndex, Arity: 3, Flags: Write | DenyOOM, Do: alterIndex,
		Group: "search", Since: "8.0.0", Summary: "Extends the definition of a search index.",
	},
	{
		Name: SetAlias, Arity: 4, Flags: Write, Do: setAlias,
		Group: "search", Since: "8.0.0", Summary: "Points an alias at a search index.",
	},
	{
		Name: DropAlias, Arity: 2, Flags: Write, Do: dropAlias,
		Group: "search", Since: "8.0.0", Summary: "Removes an alias of a search index.",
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

// lookupDefinition returns the definition of an index or an alias. Its specification is empty if there is none.
func lookupDefinition(tx *keyspace.Tx, name []byte) (d keyspace.IndexDefinition, isAlias bool) {
	d.Name = string(name)
	d.Spec, _ = tx.Index(d.Name)
	_, _, isAlias = keyspace.ParseAlias(d.Spec)
	return d, isAlias
}

// alterIndex accepts a specification that starts with the current one. A shard that has missed an alteration thus catches
// up with the next, and of two concurrent ones only the first succeeds.
func alterIndex(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	spec := string(args[2])
	switch d, isAlias := lookupDefinition(tx, args[1]); {
	case d.Spec == "" || isAlias:
		w.Int(IndexIsAbsent)
	case strings.HasPrefix(d.Spec, spec):
		w.Int(0)
	case !strings.HasPrefix(spec, d.Spec):
		w.Int(DefinitionDiffers)
	default:
		replaceDefinition(tx, keyspace.IndexDefinition{Name: d.Name, Spec: spec}, w)
	}
}

func setAlias(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	index, indexIsAlias := lookupDefinition(tx, args[2])
	alias := keyspace.AliasDefinition(string(args[1]), index.Name)
	switch old, isAlias := lookupDefinition(tx, args[1]); {
	case index.Spec == "" || indexIsAlias:
		w.Int(IndexIsAbsent)
	case old.Spec != "" && !isAlias:
		w.Int(AliasIsIndex)
	case old == alias:
		w.Int(0)
	case isAlias && string(args[3]) != "UPDATE":
		w.Int(DefinitionDiffers)
	default:
		replaceDefinition(tx, alias, w)
	}
}

func replaceDefinition(tx *keyspace.Tx, d keyspace.IndexDefinition, w reply.Writer) {
	if err := tx.ReplaceIndex(d); err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	w.Int(1)
}

func dropAlias(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if _, isAlias := lookupDefinition(tx, args[1]); !isAlias {
		w.Int(0)
		return
	}
	dropIndex(tx, args, w)
}
