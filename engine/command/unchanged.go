package command

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
)

// A write that changes nothing needs no log entry. It runs in a Reading transaction that tries writes
// (keyspace.Tx.SetTriesWrites), and must go through the log if that ends with WouldChange.

// triedGroups lists the groups in which commands that add data allocate little before their first change.
var triedGroups = []string{"string", "generic", "list", "set", "sorted-set", "hash", "stream", "hyperloglog", "cache"}

// MayChangeNothing reports whether a write with these arguments is worth trying as a read. The caller has checked the arity.
func (c *Command) MayChangeNothing(args [][]byte) bool {
	if c.Flags&RunsScript != 0 {
		return true
	}
	if c.Do == nil || c.Fills || c.Grows != GrowsByArgs || c.Has(CrossesDatabases|Renames) || !c.NamesAll(args) {
		return false
	}
	addsData := c.Flags&DenyOOM != 0
	return !addsData || !c.Overwrites(args) && slices.Contains(triedGroups, c.Group)
}

// isTriedIn reports whether tx runs the command as a write that must stop at its first change. Scripts and transactions leave
// that to their commands.
func (c *Command) isTriedIn(tx *keyspace.Tx) bool {
	return c.Flags&(Write|RunsScript) == Write && tx.TriesWrites() && c != execCommand
}

// runUntilChange calls run, which runs the command, unless the log could refuse the command although it changes nothing.
func (c *Command) runUntilChange(tx *keyspace.Tx, args [][]byte, run func()) {
	if !c.MayChangeNothing(args) || tx.NumbersUsedUp() || c.concernsFeeds(tx, args) {
		tx.SetWouldChange()
		return
	}
	tx.UntilChange(run)
}

func (c *Command) concernsFeeds(tx *keyspace.Tx, args [][]byte) bool {
	feeds := tx.Feeds()
	if feeds == nil {
		return false
	}
	positions, _ := c.KeyPositions(args, nil) // the handler reports invalid arguments
	return slices.ContainsFunc(positions, func(i int) bool { return feeds.Concerns(tx.DB(), args[i]) })
}
