package engine

import (
	"fmt"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// Refusal reports that a command was not run because the shard does not own the slot of one of its keys. A command that changes a
// whole database is also refused while a slot of it is frozen; Slot is then a frozen slot. See also keyspace.Ownership.ByDatabase.
// A transaction is refused as a whole.
type Refusal struct {
	Slot  uint16
	State keyspace.SlotState
	DB    int // the database of the slot; not part of the text
}

// Error implements error, so that a refused read can return its Refusal.
func (r Refusal) Error() string { return r.String() }

// RefusalCode is the prefix of the error reply to a refused command. The owner of a batch should use Batch.Refused instead,
// because a reply may contain any text.
const RefusalCode = "LARDERSLOT"

// String returns the text of the error reply to a refused command.
func (r Refusal) String() string {
	return fmt.Sprintf("%s %d %v", RefusalCode, r.Slot, r.State)
}

// SlotState is SlotStateIn for database 0.
func (e *Engine) SlotState(slot uint16) keyspace.SlotState { return e.SlotStateIn(0, slot) }

// SlotStateIn returns the shard's ownership state for a slot of a database, as of the last applied entry.
func (e *Engine) SlotStateIn(db int, slot uint16) keyspace.SlotState {
	return e.keys.SlotsOf(db).State(slot)
}

// skipsUnownedKeys reports whether cmd is an internal command that itself skips the keys of slots that the shard does not own.
func skipsUnownedKeys(cmd *command.Command) bool {
	return cmd.Internal() && cmd != command.Exec() && !cmd.Beyond() && !cmd.Fills
}

// refused reports whether a command must be refused, and why. o is nil if the shard owns all slots, which is the fast path.
func (d *keyFinder) refused(o *keyspace.Ownership, cmd *command.Command, db int, args [][]byte) (r Refusal, refused bool) {
	if o == nil {
		return r, false
	}
	return d.refusedBy(o, cmd, db, args)
}

// refusedBy implements refused for an Ownership that is not nil.
func (d *keyFinder) refusedBy(o *keyspace.Ownership, cmd *command.Command, db int, args [][]byte) (r Refusal, refused bool) {
	if cmd == command.Exec() {
		_ = command.EachNested(args, func(c command.Nested) error { // Apply has reported the error
			if !refused && c.Descriptor != nil && c.Descriptor != cmd {
				r, refused = d.refusedBy(o, c.Descriptor, c.DB, c.Args)
			}
			return nil
		})
		return r, refused
	}
	t := o.Of(db)
	if cmd.Flags&command.TouchesAll != 0 {
		if slot, frozen := t.First(keyspace.Frozen); frozen {
			return Refusal{slot, keyspace.Frozen, db}, true
		}
		if other, slot, frozen := o.First(keyspace.Frozen); frozen && !cmd.StaysInDatabase() {
			return Refusal{slot, keyspace.Frozen, other}, true
		}
	}
	if t == nil || skipsUnownedKeys(cmd) || !cmd.ArityOK(len(args)) {
		return r, false
	}
	at, err := cmd.KeyPositions(args, d.at[:0])
	d.at = at
	if err != nil {
		return r, false // the handler reports the error
	}
	for _, i := range at {
		if slot := keyspace.Slot(args[i]); t.State(slot) != keyspace.Owned {
			return Refusal{slot, t.State(slot), db}, true
		}
	}
	if o.ByDatabase() && !t.OwnsAny() && (cmd.StaysInDatabase() || cmd.Flags&command.RunsScript != 0) {
		return Refusal{0, t.State(0), db}, true
	}
	return r, false
}

// SlotExportIn starts an export of the slots of some databases, which produces the input for LARDER.IMPORT on another shard.
func (e *Engine) SlotExportIn(databases keyspace.DatabaseSet, ranges []keyspace.SlotRange) *keyspace.SlotExport {
	return e.keys.ExportSlotsIn(databases, ranges)
}

// CountKeysInSlot returns the number of keys of a database in a slot, or 0 if the slot is importing or foreign.
func (e *Engine) CountKeysInSlot(db int, slot uint16) int64 {
	var tx keyspace.Tx
	tx.Begin(e.keys, keyspace.Detached, db, 0, 0)
	return tx.CountInSlot(db, slot)
}
