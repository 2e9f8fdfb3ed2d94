package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// setDatabases is the name of the internal command
//
//	LARDER.SETDATABASES settings
//
// It merges encoded keyspace.DatabaseSettings into the shard's.
const setDatabases = internalPrefix + "SETDATABASES"

var databaseSettingsCommands = []Command{
	{
		Name: setDatabases, Arity: 2, Flags: Write, Do: mergeDatabaseSettings,
		Group: "server", Since: "8.0.0", Summary: "Stores the size limits and eviction policies of databases.",
	},
}

// DatabaseSettingsArgs returns the command that logs the settings of databases.
func DatabaseSettingsArgs(s keyspace.DatabaseSettings) [][]byte {
	return [][]byte{[]byte(setDatabases), s.Encode()}
}

func mergeDatabaseSettings(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, err := keyspace.DecodeDatabaseSettings(args[1])
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	tx.MergeDatabaseSettings(s)
	w.Simple(reply.OK)
}
