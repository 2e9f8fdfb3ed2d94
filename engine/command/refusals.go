package command

import (
	"bytes"
	"cmp"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// A limit never stops a script or a transaction halfway. The first write decides: once that is admitted, so are all
// others. If it is refused, the rest of its transaction is refused too (keyspace.Admission).
//
// A limit must not block the way out either. With MayDrain, the first write of a script may take a job from a queue or
// renew the lock on one. The script can then add any data, so the leader withdraws MayDrain if the data keeps growing.
// Without MayDrain, each script of a transaction is checked on its own, as in Redis.

// beginAdmission is called when a transaction or script starts.
func beginAdmission(tx *keyspace.Tx) {
	if !tx.Nested() {
		*tx.Admission() = keyspace.Admission{}
	}
}

// runNested runs a command of a transaction or script, and notes whether it counts as an admitted write. A move from
// an empty queue does not, if a limit has admitted it only for draining.
func (c *Command) runNested(tx *keyspace.Tx, args [][]byte, w reply.Writer, draining bool) {
	if c.Has(AlwaysTouches) && tx.NoTouch() {
		tx.SetNoTouch(false)
		defer tx.SetNoTouch(true)
	}
	a := tx.Admission()
	earlier := a.Refusal
	a.Refusal = ""
	if c.isTriedIn(tx) {
		c.runUntilChange(tx, args, func() { c.Run(tx, args, w) })
	} else {
		c.Run(tx, args, w)
	}
	wrote := c.Flags&(Write|RunsScript) == Write && a.Refusal == "" && (!draining || !c.Has(Drains) || tx.Modified())
	a.Wrote, a.Refusal = a.Wrote || wrote, cmp.Or(earlier, a.Refusal)
}

// spaceRefusal returns the error with which a limit on memory, the disk or a database refuses a script's command, or "".
func (r *scriptRunner) spaceRefusal(cmd *Command, args [][]byte) (errMsg string) {
	switch {
	case cmd.Flags&DenyOOM == 0 || r.options&NoRoom == 0:
		return ""
	case r.options&NoDatabaseRoom != 0 && r.db != r.firstDB:
		return ""
	case r.options&NoDatabaseRoom != 0:
		errMsg = DatabaseFull(r.db)
	case r.options&NoDisk != 0 && r.tx.Level() >= levelDiskLimitError:
		errMsg = OutOfDisk
	default:
		errMsg = OutOfMemory
	}
	switch a := r.tx.Admission(); {
	case r.options&MayDrain == 0 && r.wrote:
		return ""
	case r.options&MayDrain == 0:
	case a.Wrote || cmd.Has(Drains) || r.renewsLock(cmd, args):
		return ""
	default:
		a.Refusal = errMsg
	}
	return errMsg
}

// renewsLock reports whether a command is a CACHE.LOCK, or a SET with options, that stores the value which its key
// already has. Outside Apply the key may be cold, so the result is true, which sends the script through the log.
func (r *scriptRunner) renewsLock(cmd *Command, args [][]byte) bool {
	if locks := cmd.TakesLock() || cmd == Lookup([]byte("SET")) && len(args) >= 5; !locks || !r.tx.OwnsIn(r.db, args[1]) {
		return false
	}
	if r.tx.TriesWrites() {
		r.tx.SetWouldChange()
		r.abortToRerun()
	}
	if r.mode != keyspace.Writing {
		return true
	}
	r.tx.Again(r.mode, r.db)
	r.tx.SetOnlyReads() // the command may yet be refused because of a claim
	e, found := r.tx.Peek(r.db, args[1])
	return found && e.Kind == value.String && e.Expire != 0 && !e.Long() && bytes.Equal(e.Value, args[2])
}
