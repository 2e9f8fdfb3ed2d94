package engine

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// A script that Larder stops after a write has no effect. No undo log exists, so Apply returns to the last checkpoint, applies the
// entries since then again, and continues the current entry behind the script. The other commands of that entry keep their replies.
//
// A script stops at the same step wherever its entry is applied. Each replica, standby and restore therefore undoes it by itself, and
// the log needs no record of that.

// History calls apply for each entry with an index in (from, to], which carries its verdicts.
type History func(from, to uint64, apply func(index, term uint64, entry []byte) error) error

// undoer is an engine's state for undoing scripts.
type undoer struct {
	history atomic.Pointer[History]

	// The entry that Apply is applying.
	index, term uint64
	entry       []byte
}

var (
	errNoHistory = errors.New("the entries before it are not available")
	errReached   = errors.New("the redo has reached the stopped script")
)

// SetHistory sets the source of the entries that have been applied since the last checkpoint, and returns the previous one. Without
// one, an entry fails if one of its scripts must be undone.
func (e *Engine) SetHistory(h History) (previous History) {
	if old := e.undoer.history.Swap(&h); old != nil {
		return *old
	}
	return nil
}

// history returns the argument of SetHistory, or nil.
func (e *Engine) history() History {
	if h := e.undoer.history.Load(); h != nil {
		return *h
	}
	return nil
}

// AwaitsCheckpoint reports whether Apply is waiting for the checkpoint in progress.
func (e *Engine) AwaitsCheckpoint() bool { return e.keys.IsExposed() }

// runLogged is runCommand for a command of the log, and undoes its stopped scripts. See also hollow.go.
func (e *Engine) runLogged(c *queuedCommand, w reply.Writer) error {
	if e.tx.NextCommand() {
		return errReached
	}
	if keys := e.tx.Mending(); keys != nil {
		_, err := e.mend(keys)
		return err
	}
	err := e.runCommand(c, w)
	for errors.Is(err, keyspace.ErrScriptStopped) {
		if failure := e.returnToCommand(); failure != nil {
			e.keys.CancelRedo()
			return fmt.Errorf("%w, and cannot be undone: %w", err, failure)
		}
		err = e.runCommand(c, w) // a transaction may have further scripts that are stopped
		if e.keys.CancelRedo() && err == nil {
			return errors.New("a command has not reached its stopped script again")
		}
	}
	if err == nil {
		return nil
	}
	if missing, ok := errors.AsType[*keyspace.MissingNodeError](err); ok && missing.IsLogged {
		return e.replaceByMending(c, missing.Key, err)
	}
	return err
}

// returnToCommand restores the state and the transaction as they were before the current command.
func (e *Engine) returnToCommand() error {
	history := e.history()
	if history == nil || !e.keys.CanRedo() {
		return errNoHistory
	}
	next, args, call := e.next, e.args, e.running.call.Load() // the caller's window of commands, and its position
	e.next, e.args = nil, nil
	defer func() {
		e.next, e.args = next, args
		e.running.call.Store(call)
		e.refusal = nil // that of a redone command would make the client's node send the current one again
	}()
	if err := e.returnToCheckpoint(); err != nil {
		return err
	}
	from, _, _, _, _ := e.Durable()
	window := redoWindow{engine: e}
	if err := history(from, e.undoer.index-1, window.add); err != nil {
		return err
	}
	if err := window.apply(); err != nil {
		return err
	}
	window.collect(e.undoer.entry)
	window.load()
	h, rest, err := DecodeHeader(e.undoer.entry)
	if err != nil {
		return err
	}
	e.beginVerdicts(e.undoer.index, h, e.undoer.entry)
	switch err := e.applyLocked(e.undoer.index, e.undoer.term, h, rest, nil); {
	case errors.Is(err, errReached):
		return nil
	case err == nil:
		return errors.New("its entry has not reached it again")
	default:
		return err
	}
}

// returnToCheckpoint discards all changes since the last checkpoint. One that is in progress needs the lock to end, and reads wait
// in that time.
func (e *Engine) returnToCheckpoint() error {
	checkpoint := e.keys.CheckpointInProgress()
	if checkpoint != nil {
		defer e.keys.Expose()()
		e.keys.Unlock()
		// Before Raft commits a checkpoint, it needs its main goroutine, which may be waiting for Apply. So only a commit that has
		// begun is waited for. The next checkpoint begins only between entries.
		checkpoint.Cancel()
		<-checkpoint.Done()
		e.keys.Lock()
	}
	e.saved.store(e.done.load())
	return e.keys.BeginRedo(checkpoint != nil)
}
