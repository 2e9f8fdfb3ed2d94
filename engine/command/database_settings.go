package command

import (
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// setDatabases is the name of the internal command
//
//	LARDER.SETDATABASES settings
//
// It merges encoded keyspace.DatabaseSettings into the shard's.
const setDatabases = internalPrefix + "SETDATABASES"

// drainStart is the name of the internal command
//
//	LARDER.DRAINSTART bytes
//
// It passes the size at which the selected database became full from the leader to the other replicas, and changes no state.
const drainStart = internalPrefix + "DRAINSTART"

var databaseSettingsCommands = []Command{
	{
		Name: setDatabases, Arity: 2, Flags: Write, Do: mergeDatabaseSettings,
		Group: "server", Since: "8.0.0", Summary: "Stores the size limits and eviction policies of databases.",
	},
	{
		Name: drainStart, Arity: 2, Flags: Write, Do: noteDrainStart,
		Group: "server", Since: "8.0.0", Summary: "Announces the size at which the selected database became full.",
	},
}

// DatabaseSettingsArgs returns the command that logs the settings of databases.
func DatabaseSettingsArgs(s keyspace.DatabaseSettings) [][]byte {
	return [][]byte{[]byte(setDatabases), s.Encode()}
}

// OmitKeysArgs returns the command that sets keyspace.DatabaseSettings.OmitsKeys. The shard must not have any key yet.
func OmitKeysArgs() [][]byte { return DatabaseSettingsArgs(keyspace.DatabaseSettings{OmitsKeys: true}) }

func mergeDatabaseSettings(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, err := keyspace.DecodeDatabaseSettings(args[1])
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	tx.MergeDatabaseSettings(s)
	w.Simple(reply.OK)
}

// DrainStartArgs returns the command that logs the size at which a database became full.
func DrainStartArgs(bytes int64) [][]byte {
	return [][]byte{[]byte(drainStart), strconv.AppendInt(nil, bytes, 10)}
}

func noteDrainStart(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if bytes, ok := nonNegativeArg(w, args[1]); ok {
		tx.NoteDrainStart(bytes)
		w.Simple(reply.OK)
	}
}
