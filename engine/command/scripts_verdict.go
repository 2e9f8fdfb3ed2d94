package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/verdict"
)

// A long script inside Apply ends as its verdict says (package verdict). It asks between commands, at points that depend only
// on its steps, so that every replica can stop where the leader has.

// verdictState is a script's part in that. The zero value is that of a script which never asks.
type verdictState struct {
	nextCheck int  // the steps from which the script asks again; 0 once it has been stopped
	isLong    bool // it has asked, so its end needs the verdict too
	stopped   bool // by its verdict
}

// checkVerdict returns the error with which the script must stop, or nil. It is called between commands, and may block.
func (r *scriptRunner) checkVerdict() error {
	v, steps := &r.verdict, r.state.Steps()
	if v.nextCheck == 0 || steps < v.nextCheck || r.mayYield() {
		return nil
	}
	r.admitReaders()
	switch r.tx.CheckLongScript(int64(steps), false) {
	case verdict.Stop:
		*v = verdictState{stopped: true}
		return &script.BudgetError{What: "steps"}
	case verdict.Abandon:
		*v = verdictState{}
		return verdict.ErrAbandoned
	}
	*v = verdictState{nextCheck: steps + verdict.Interval, isLong: r.mode == keyspace.Writing}
	return nil
}

// awaitVerdict blocks a long script that has ended until its verdict is known.
func (r *scriptRunner) awaitVerdict() {
	if r.verdict.isLong {
		r.admitReaders()
		r.tx.CheckLongScript(int64(r.state.Steps()), true)
	}
}
