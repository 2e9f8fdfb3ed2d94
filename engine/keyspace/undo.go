package keyspace

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"time"
)

// A script that Larder stops after a write is undone within its log entry; see engine/undo.go. The keyspace returns to its
// checkpoint, and the engine redoes all commands up to the script, which is now skipped. Invariants:
//
//   - A skipped script has the same effects on every replica, whether that has just run it or remembers it.
//   - Subscribers, index listeners and clients learn nothing of the commands that are redone, because they know of them already.
//   - No read sees the state while it is behind: the entry stays a long one in which all keys have changed (admit.go).

// UndoLevel is the feature level from which stopped scripts are undone.
const UndoLevel = 14

// ErrScriptStopped is the error of a transaction whose last script must be undone.
var ErrScriptStopped = errors.New("a script was stopped after it had written")

// scriptPosition identifies a script in the log.
type scriptPosition struct {
	index, sourceIndex uint64 // of its entry in the local log, and in the log of its origin
	command            int    // counts the logged commands of the entry from 1
	part               int    // in a transaction
}

// undoState is a keyspace's record of stopped scripts. Only the applying goroutine uses it.
type undoState struct {
	skipped map[scriptPosition]skippedScript // the stopped scripts after the checkpoint
	mended  map[scriptPosition][]Key         // the commands after the checkpoint that were replaced by calls of Mend
	target  scriptPosition                   // the latest of either

	// These are set from BeginRedo until the target is reached.
	redoing     bool
	begunAt     time.Duration
	subscribers *subscriberSet
	trace       *lossTrace
	indexes     []IndexDefinition // as the index listener knows them
}

// skippedScript is a stopped script, which a redo does not run again.
type skippedScript struct {
	call       ScriptCall
	nextScript uint64 // the number of the next long script of its entry
}

// txUndo is a transaction's part of that state.
type txUndo struct {
	enabled  bool
	position scriptPosition
	undone   []ScriptCall // the calls that were stopped earlier in the entry
}

// ScriptCall identifies the calls of a script that have the same database, keys and arguments.
type ScriptCall struct {
	Function bool
	Name     string // the script's hash, or the function's name
	Digest   uint64 // of the database, the keys and the arguments
}

// StoppedScript describes a call that has been undone.
type StoppedScript struct {
	ScriptCall
	Cost time.Duration // of undoing it, by Options.Clock
}

// AllowUndo declares that the caller handles ErrScriptStopped, until the next Begin. It follows SetIndex and SetLevel.
func (tx *Tx) AllowUndo(sourceIndex uint64) {
	tx.undo = txUndo{enabled: tx.level >= UndoLevel, position: scriptPosition{index: tx.index, sourceIndex: sourceIndex}}
}

// UndoesScripts reports whether a script that is stopped now has no effect.
func (tx *Tx) UndoesScripts() bool { return tx.undo.enabled && tx.mode == Writing }

// NextCommand advances to the next logged command of the entry. It reports whether that is the one which is being undone.
func (tx *Tx) NextCommand() (isTarget bool) {
	at, u := &tx.undo.position, &tx.ks.undo
	at.command, at.part = at.command+1, 0
	return u.redoing && at.index == u.target.index && at.sourceIndex == u.target.sourceIndex && at.command == u.target.command
}

// SetPart sets the position within a transaction.
func (tx *Tx) SetPart(i int) { tx.undo.position.part = i }

// IsRedoing reports whether the current command has already run, and has sent its reply.
func (tx *Tx) IsRedoing() bool { return tx.undo.enabled && tx.ks.undo.redoing }

// UndoScript fails the transaction with ErrScriptStopped, unless it has failed already. The caller has checked UndoesScripts.
func (tx *Tx) UndoScript(call ScriptCall) {
	if tx.err != nil {
		return
	}
	u := &tx.ks.undo
	if u.skipped == nil {
		u.skipped = map[scriptPosition]skippedScript{}
	}
	u.target = tx.undo.position
	u.skipped[u.target] = skippedScript{call, tx.ks.longScripts.Verdicts.NextScript()}
	tx.ks.hub.notifyReplaced() // before a Recorder takes the script's effects for complete
	tx.fail(ErrScriptStopped)
}

// UndoCommand makes the current command, which has failed, the target of the next redo. The caller ends that with EndRedo.
func (tx *Tx) UndoCommand() {
	tx.ks.undo.target = tx.commandPosition()
	tx.ks.hub.notifyReplaced()
}

func (tx *Tx) commandPosition() scriptPosition {
	at := tx.undo.position
	at.part = 0
	return at
}

// RememberMending records that the current command was replaced by calls of Mend, because a redo cannot undo it again.
func (tx *Tx) RememberMending(keys []Key) {
	u := &tx.ks.undo
	if u.mended == nil {
		u.mended = map[scriptPosition][]Key{}
	}
	at := tx.commandPosition()
	for _, k := range keys {
		u.mended[at] = append(u.mended[at], Key{k.DB, bytes.Clone(k.Key)})
	}
}

// Mending returns the keys that RememberMending has recorded for the current command, or nil.
func (tx *Tx) Mending() []Key {
	if mended := tx.ks.undo.mended; len(mended) > 0 {
		return mended[tx.commandPosition()]
	}
	return nil
}

// SkipsScript reports whether the script that is about to run has been stopped before. The caller then does nothing, not even reply.
func (tx *Tx) SkipsScript() bool {
	if !tx.UndoesScripts() || len(tx.ks.undo.skipped) == 0 {
		return false
	}
	u := &tx.ks.undo
	s, skips := u.skipped[tx.undo.position]
	if !skips {
		return false
	}
	tx.ks.longScripts.Verdicts.SkipTo(s.nextScript)
	tx.undo.undone = append(tx.undo.undone, s.call)
	if u.redoing && tx.undo.position == u.target {
		ks := tx.ks
		stopped := StoppedScript{s.call, ks.fills.now() - u.begunAt}
		ks.longScripts.undone = append(ks.longScripts.undone[max(len(ks.longScripts.undone)-maxUndone, 0):], stopped)
		tx.EndRedo()
	}
	return true
}

// UndoneCalls returns the earlier calls of the entry that have been undone, if the current one could be undone too.
func (tx *Tx) UndoneCalls() []ScriptCall {
	if !tx.UndoesScripts() {
		return nil
	}
	return tx.undo.undone
}

// BeginRedo returns to the last checkpoint after ErrScriptStopped. The caller holds the lock for a log entry, and no checkpoint is in
// progress. It then applies the log again, until the stopped script has been skipped. exposed reports that it has released the lock since
// the script, so that others may have seen the writes. Long reads in progress fail with ErrViewInterrupted.
func (ks *Keyspace) BeginRedo(exposed bool) error {
	u := &ks.undo
	ks.retakeLatch()
	ks.front.InterruptViews()
	if exposed {
		ks.hub.notifyReplaced()
		if l := ks.mu.indexListener; l != nil { // before the exposure ends, so that later queries wait for the rebuild
			l.AllChanged(u.target.index)
		}
	}
	u.begunAt, u.subscribers, u.indexes = ks.fills.now(), ks.admission.subscribers, ks.catalog().indexes
	m, _ := ks.store.Meta()
	maps.DeleteFunc(u.skipped, func(at scriptPosition, _ skippedScript) bool { return at.index <= m.Index })
	maps.DeleteFunc(u.mended, func(at scriptPosition, _ []Key) bool { return at.index <= m.Index })
	ks.mu.feedTracker = nil // it may hold records of the script
	if err := ks.returnToCheckpointLocked(); err != nil {
		return err
	}
	ks.front.NoteAllChanged()
	u.redoing, u.trace, ks.trace = true, ks.trace, nil
	return nil
}

// LoadDuringRedo calls load between two entries of a redo, without the latch. load may fetch keys, and run Trials that have SetInEntry.
func (ks *Keyspace) LoadDuringRedo(load func()) {
	ks.releaseLatch()
	defer ks.retakeLatch()
	load()
}

// EndRedo resumes the notifications, after the last command that is redone.
func (tx *Tx) EndRedo() {
	ks, u := tx.ks, &tx.ks.undo
	if a := u.subscribers; a != nil {
		tx.notify.subscribers, tx.notify.recorder = a, a.recorder
		tx.notify.classes |= a.classes
	}
	// The listener already knows the keys that the script has changed, and will read them again.
	if l := ks.mu.indexListener; l != nil && !slices.Equal(u.indexes, ks.catalog().indexes) {
		l.DefinitionsChanged(tx.index, ks.catalog().indexes)
	}
	ks.CancelRedo()
}

// CancelRedo ends a redo that has not reached its script, and reports whether there was one. The state is then unusable.
func (ks *Keyspace) CancelRedo() (wasRedoing bool) {
	u := &ks.undo
	if !u.redoing {
		return false
	}
	ks.trace = u.trace
	*u = undoState{skipped: u.skipped, mended: u.mended}
	return true
}

// IsRedoing reports whether entries are being applied again after BeginRedo. The caller is applying an entry.
func (ks *Keyspace) IsRedoing() bool { return ks.undo.redoing }

// CanRedo reports whether BeginRedo may be called. It may not while entries are applied again. The caller is applying an entry.
func (ks *Keyspace) CanRedo() bool { return !ks.mu.replaying && !ks.undo.redoing }

// ForgetStoppedScripts is called when other entries may follow the checkpoint than before. The caller holds the exclusive lock.
func (ks *Keyspace) ForgetStoppedScripts() { ks.undo.skipped, ks.undo.mended = nil, nil }

// maxUndone limits the scripts that wait for TakeUndone.
const maxUndone = 64

// TakeUndone returns the scripts that have been undone since the previous call. Only the applying goroutine may call it.
func (s *LongScripts) TakeUndone() (undone []StoppedScript) {
	undone, s.undone = s.undone, nil
	return undone
}
