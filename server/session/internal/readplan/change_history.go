package readplan

import "github.com/zeebo/xxh3"

// This file predicts whether a write will change data. One that does not can run as a read, without a log entry.
//
// A dry run on the local data gives the best prediction, but takes the shard's lock, repeats the start of a script, and ends in a
// panic if it finds a change. A History of the earlier calls of the same command or script spares most dry runs.
//
// Invariants:
//
//   - A wrong prediction costs only time. Commands may therefore share a ChangeHistory.
//   - A command that stops changing data gets a dry run within dryRunInterval calls.

const (
	// After maxStreak calls in a row have changed data, only one in dryRunInterval gets a dry run.
	maxStreak      = 16
	dryRunInterval = 128
)

// ChangeTable holds the histories of one event loop. The zero value is empty.
type ChangeTable [1024]ChangeHistory

// Of returns the history of the command with the given ID. script is the hash of its script, the name of its function, or "".
func (t *ChangeTable) Of(command int, script string) *ChangeHistory {
	hash := uint64(command)
	if script != "" {
		hash += xxh3.HashString(script)
	}
	return &t[hash%uint64(len(t))]
}

// ChangeHistory has the results of the latest calls of a command or a script.
type ChangeHistory struct {
	streak    uint8 // consecutive calls that have changed data or skipped their dry run; 0 if unchanged is set
	unchanged bool
}

// Record records the result of a dry run, or of a call that has run without one.
func (h *ChangeHistory) Record(changed bool) {
	if changed {
		*h = ChangeHistory{streak: min(h.streak+1, maxStreak)}
	} else {
		*h = ChangeHistory{unchanged: true}
	}
}

// LastChangedNothing reports whether the next call will probably change nothing.
func (h *ChangeHistory) LastChangedNothing() bool { return h.unchanged }

// SkipsDryRun reports whether a call goes to the log without a dry run, and counts it if so. Otherwise the caller must call Record.
func (h *ChangeHistory) SkipsDryRun() bool {
	if h.streak < maxStreak || h.streak == maxStreak+dryRunInterval-1 {
		return false
	}
	h.streak++
	return true
}

// TriesLongScript reports whether a script whose dry run was too long or met cold keys should run as a read all the same, which shows
// whether it changes data. That is so if its last call has changed nothing, and for the dry run that ends an interval.
func (h *ChangeHistory) TriesLongScript() bool { return h.unchanged || h.streak > maxStreak }
