package keyspace

import (
	"cmp"
	"log/slog"
	"sync/atomic"
)

// LongScripts publishes the progress of scripts inside Apply, for SCRIPT KILL and the watchdog. No result depends on it.
type LongScripts struct {
	Current atomic.Pointer[LongScript] // the script that is running; nil if there is none, or it has only just started
	Polls   atomic.Uint64              // increases while a script runs
	Yields  atomic.Uint64              // number of scripts that have yielded

	Unfinished atomic.Int64 // number of scripts that a limit has stopped after a write
	// UnfinishedAt is the log index of the last such script. Those up to ReportedUpTo are being replayed, and are not reported again.
	UnfinishedAt, ReportedUpTo atomic.Uint64
}

// LongScript describes a script that runs inside Apply.
type LongScript struct {
	Function bool
	MayYield bool // it has not written yet, and yields unless it writes soon
}

// LongScripts returns the progress of the keyspace's scripts.
func (ks *Keyspace) LongScripts() *LongScripts { return &ks.longScripts }

// LongScripts returns the progress of the keyspace's scripts.
func (tx *Tx) LongScripts() *LongScripts { return &tx.ks.longScripts }

// ReportUnfinishedScript logs and counts a script that a limit has stopped after a write. name is a hash or a function's name.
func (tx *Tx) ReportUnfinishedScript(name, reason string) {
	scripts := &tx.ks.longScripts
	if tx.index <= scripts.ReportedUpTo.Load() {
		return
	}
	scripts.Unfinished.Add(1)
	scripts.UnfinishedAt.Store(tx.index)
	cmp.Or(tx.ks.logger, slog.Default()).Warn("a script was stopped after it had written, and its writes remain",
		"script", name, "reason", reason, "db", tx.db, "index", tx.index)
}

// SetYielded records that a script of the current log entry has yielded.
func (tx *Tx) SetYielded() {
	tx.ks.longScripts.Yields.Add(1)
	tx.yieldedModes |= 1 << tx.mode
}

// Yielded reports whether an earlier script of the log entry has yielded in the current mode. Other replicas do not run
// Riding scripts, so those must not affect Writing ones.
func (tx *Tx) Yielded() bool { return tx.yieldedModes&(1<<tx.mode) != 0 }
