package keyspace

import (
	"cmp"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/verdict"
)

// LongScripts publishes the progress of scripts inside Apply, for SCRIPT KILL and the watchdog. Results depend only on Verdicts.
type LongScripts struct {
	Current atomic.Pointer[LongScript] // the script that is running; nil if there is none, or it has only just started
	Polls   atomic.Uint64              // increases while a script runs
	Yields  atomic.Uint64              // number of scripts that have yielded
	Stops   atomic.Uint64              // number of scripts that CheckLongScript has stopped

	Unfinished atomic.Int64 // number of scripts that a limit has stopped after a write
	// UnfinishedAt is the log index of the last such script. Those up to ReportedUpTo are being replayed, and are not reported again.
	UnfinishedAt, ReportedUpTo atomic.Uint64

	Verdicts verdict.Tracker
	undone   []StoppedScript // see TakeUndone
}

// LongScript describes a script that runs inside Apply.
type LongScript struct {
	Function bool
	MayYield bool // it has not written yet, and yields unless it writes soon

	Name  string        // the script's hash, or the function's name
	Since time.Duration // when it was first published, by Options.Clock
}

// PublishLongScript makes a script the current one of LongScripts. It sets Since, unless that is set.
func (tx *Tx) PublishLongScript(s *LongScript) {
	s.Since = cmp.Or(s.Since, tx.ks.fills.now())
	tx.ks.longScripts.Current.Store(s)
}

// CheckLongScript returns Continue, Stop or Abandon for a long script inside Apply, which has taken the given steps and may have ended.
// It waits for the script's verdict if necessary, so the caller must have admitted readers. After Abandon, the transaction has failed.
func (tx *Tx) CheckLongScript(steps int64, ended bool) verdict.Action {
	scripts := &tx.ks.longScripts
	if tx.mode != Writing {
		if scripts.Verdicts.StopsRead(steps) {
			scripts.Stops.Add(1)
			return verdict.Stop
		}
		return verdict.Continue
	}
	action := scripts.Verdicts.Check(steps, ended)
	for ; action == verdict.Wait; action = scripts.Verdicts.Check(steps, ended) {
		scripts.Polls.Add(1)
	}
	switch action {
	case verdict.Abandon:
		tx.fail(verdict.ErrAbandoned)
	case verdict.Stop:
		scripts.Stops.Add(1)
	}
	return action
}

// LongScripts returns the progress of the keyspace's scripts.
func (ks *Keyspace) LongScripts() *LongScripts { return &ks.longScripts }

// LongScripts returns the progress of the keyspace's scripts.
func (tx *Tx) LongScripts() *LongScripts { return &tx.ks.longScripts }

// ReportUnfinishedScript logs and counts a script that a limit has stopped after a write. name is a hash or a function's name.
func (tx *Tx) ReportUnfinishedScript(name, reason string) {
	scripts := &tx.ks.longScripts
	if tx.index <= scripts.ReportedUpTo.Load() || scripts.Verdicts.Abandoned() {
		return
	}
	scripts.Unfinished.Add(1)
	scripts.UnfinishedAt.Store(tx.index)
	message := "a script was stopped, and its writes are undone by a replay of the log"
	if !tx.UndoesScripts() {
		message = "a script was stopped after it had written, and its writes remain, because the upgrade is not finalized"
	}
	cmp.Or(tx.ks.logger, slog.Default()).Warn(message, "script", name, "reason", reason, "db", tx.db, "index", tx.index)
}

// SetYielded records that a script of the current log entry has yielded.
func (tx *Tx) SetYielded() {
	tx.ks.longScripts.Yields.Add(1)
	tx.yieldedModes |= 1 << tx.mode
}

// Yielded reports whether an earlier script of the log entry has yielded in the current mode. Other replicas do not run
// Riding scripts, so those must not affect Writing ones.
func (tx *Tx) Yielded() bool { return tx.yieldedModes&(1<<tx.mode) != 0 }
