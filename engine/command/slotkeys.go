package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// These descriptors read the node's local data. They are not in the command table: the server runs them for subcommands
// of CLUSTER, after it has validated the arguments.
var (
	// CountKeysInSlot implements CLUSTER COUNTKEYSINSLOT slot.
	CountKeysInSlot = &Command{Name: "COUNTKEYSINSLOT", Arity: 3, Flags: ReadOnly, Do: countKeysInSlot}
	// GetKeysInSlot implements CLUSTER GETKEYSINSLOT slot count.
	GetKeysInSlot = &Command{Name: "GETKEYSINSLOT", Arity: 4, Flags: ReadOnly, Do: getKeysInSlot}
)

// countKeysInSlot replies with the number of unexpired keys in a slot, which it counts by scanning.
func countKeysInSlot(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	slot, _ := value.ParseInt(args[2]) // checked by the caller
	count := int64(0)
	tx.VisitSlot(tx.DB(), uint16(slot), func([]byte) bool {
		count++
		return true
	})
	w.Int(count)
}

func getKeysInSlot(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	slot, _ := value.ParseInt(args[2])
	limit, _ := value.ParseInt(args[3])
	var found keyList
	tx.VisitSlot(tx.DB(), uint16(slot), func(key []byte) bool {
		if limit <= 0 {
			return false
		}
		limit--
		found.add(key)
		return true
	})
	found.reply(w)
}
