package command

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
)

// Outside the log, a script's run is discarded if it writes, and is final otherwise. The log then runs it with other random numbers,
// at a later time. A write that depends on those would have to be chosen twice, and most would be lost. So a script that may write
// goes to the log whenever it has drawn a number or read the clock, whatever it has done with them.
//
// Other scripts keep their seed from run to run, but only on one node. A follower therefore runs scripts in a transaction that tries
// writes or reports expired keys, in which any draw sets WouldChange, and so leaves the script to the leader.

// chance records whether a run has used values that differ from run to run.
type chance struct {
	nextRandom uint64 // of the transaction, when the script started
	readClock  bool
}

// requireLogAfterChance is called at the end of a run, which err has stopped unless it is nil. p is nil for a function.
func (r *scriptRunner) requireLogAfterChance(p *script.Program, argv [][]byte, err error) {
	mayBeFinal := r.mode == keyspace.Reading || r.mode == keyspace.Detached && err == nil
	if !mayBeFinal || r.tx.WouldChange() {
		return
	}
	drew := r.state.DrewRandom() || r.tx.PeekRand(0) != r.chance.nextRandom
	switch {
	case drew && (r.tx.TriesWrites() || r.tx.ReportsDue()):
	case r.readOnly || !drew && !r.chance.readClock || r.tx.IsStandby():
		return
	case p != nil && !mayWrite(p, argv):
		return
	}
	r.tx.SetWouldChange()
	r.aborted = true
}

// mayWrite reports whether a script has written before, or whether one of its strings or arguments names a command that needs
// the log. Other scripts stay reads, which a standby serves, and which block no shard.
func mayWrite(p *script.Program, argv [][]byte) bool {
	return p.HasWritten() || slices.ContainsFunc(argv, namesWrite) || slices.ContainsFunc(p.Proto.AppendStrings(nil), namesWrite)
}

// namesWrite reports whether name is that of a command that may write or publish.
func namesWrite(name []byte) bool {
	c := Lookup(name)
	if c == nil {
		return isWord(name, "PUBLISH") || isWord(name, "SPUBLISH")
	}
	writes := c.Flags&Write != 0
	for i := range c.Sub {
		writes = writes || c.Sub[i].Flags&Write != 0
	}
	return writes
}
