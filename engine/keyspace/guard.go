package keyspace

import "github.com/larder-db/larder/internal/panics"

// A command that cannot continue is unwound by a panic, which Guard recovers. That happens at the first change of a trial or a dry
// run, at the limits of a trial, and where a value is missing. No handler therefore has to check for these cases.
//
// Guard also recovers the panics that bugs cause:
//
//	a trial, a dry run, a run that is Cold   It ends. Its result would have been discarded anyway.
//	any other read                           It fails with panics.Err.
//	a logged write                           Its entry fails with panics.Err, which ends the process, because the state is unknown.

// commandEnd is the panic value that unwinds a command.
type commandEnd struct{}

// Guard calls run, which runs a command on the transaction, and reports whether it has returned. Otherwise its reply is
// incomplete, and unless the transaction is a trial, Cold, WouldChange or Err gives the reason.
func (tx *Tx) Guard(run func()) (completed bool) {
	mode, wasGuarded := tx.mode, tx.guarded
	tx.guarded = true
	defer func() {
		tx.guarded = wasGuarded
		if !completed {
			tx.afterUnwinding(mode, recover())
		}
	}()
	run()
	return true
}

// afterUnwinding cleans up after a command that began in the given mode and has panicked with cause.
func (tx *Tx) afterUnwinding(mode Mode, cause any) {
	if cause == nil { // the goroutine exits
		return
	}
	if tx.admitsReaders { // a script may have released the latch, and published its progress
		tx.ks.retakeLatch()
		tx.ks.stubs.scope, tx.pause.allowed = 0, false
		tx.LongScripts().Current.Store(nil)
	}
	tx.wouldChange = tx.wouldChange || tx.TriesWrites()
	switch {
	case cause == commandEnd{}:
	case mode == Writing:
		tx.fail(panics.Report(tx.ks.logger, cause))
	default:
		err := panics.Contain(tx.ks.logger, cause)
		if discarded := mode == Trying || mode == Reading && (tx.cold || tx.wouldChange); !discarded {
			tx.fail(err)
		}
	}
	tx.toSplit = nil
	tx.DropEvents()
	tx.EndCommand()
}

// endIfIncomplete unwinds the command if data that it has read may be missing. Outside Guard, it returns true instead.
func (tx *Tx) endIfIncomplete() (incomplete bool) {
	incomplete = tx.cold || tx.err != nil
	if incomplete && tx.guarded {
		panic(commandEnd{})
	}
	return incomplete
}
