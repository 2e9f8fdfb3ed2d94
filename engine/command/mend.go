package command

import (
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// mendName is the name of the internal command
//
//	LARDER.MEND slot [key ...]
//
// It calls keyspace.Tx.Mend for the selected database, and replies with the number of corrections.
const mendName = internalPrefix + "MEND"

var mendCommands = []Command{
	{
		Name: mendName, Arity: -2, Flags: Write, Do: mend,
		Group: "server", Since: "8.0.0", Summary: "Removes large keys that a migration has brought back without their contents.",
	},
}

// MendArgs returns the command for some suspects. It must run in their database.
func MendArgs(s keyspace.Suspects) [][]byte {
	return append([][]byte{[]byte(mendName), strconv.AppendUint(nil, uint64(s.Slot), 10)}, s.Keys...)
}

func mend(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	slot, ok := value.ParseInt(args[1])
	if !ok || slot < 0 || slot >= keyspace.SlotCount {
		w.Error(reply.NotInteger)
		return
	}
	w.Int(int64(tx.Mend(tx.DB(), uint16(slot), args[2:])))
}
