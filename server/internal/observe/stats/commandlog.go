package stats

import (
	"fmt"
	"slices"
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/config"
)

// This file holds the slow log and the logs of large requests and replies, and decides what belongs in them.
//
// Invariants:
//
//   - A log has at most maxSlowEntries entries, whose arguments are truncated copies. The caller redacts secrets.
//   - IDs rise, also across Reset.

// SlowLog is one of the logs of COMMANDLOG. The zero value is empty, and safe for concurrent use.
type SlowLog struct {
	mu struct {
		lock.Leaf
		next    int64
		entries []SlowEntry // oldest first
		victims int         // among the entries
	}
}

// SlowEntry is an entry of the slow log.
type SlowEntry struct {
	ID         int64
	At         time.Time
	Took       time.Duration
	Args       []string // truncated to the configured limits
	Addr, Name string   // of the client
	Bytes      int64    // replaces Took in the logs of large requests and replies

	isVictim bool // it has waited, but run quickly
}

// Hard limits on slowlog-entry-max-argc, slowlog-entry-max-string-len and slowlog-max-len.
const (
	maxSlowArgs     = 1 << 10
	maxSlowArgBytes = 16 << 10
	maxSlowEntries  = 1 << 16
)

// LogCapacity returns the number of entries that a log with the configured length keeps.
func LogCapacity(maxLen int64) int { return int(min(maxLen, maxSlowEntries)) }

// AddVictim is Add for a command that has waited, but run quickly. Victims are dropped first while they fill more than half of the
// log, so that they cannot push out the command that has delayed them.
func (l *SlowLog) AddVictim(e SlowEntry, maxLen int64) {
	e.isVictim = true
	l.Add(e, maxLen)
}

// Add assigns an ID to e, appends it, and drops the oldest entries beyond maxLen.
func (l *SlowLog) Add(e SlowEntry, maxLen int64) {
	capacity := LogCapacity(maxLen)
	l.mu.Lock()
	defer l.mu.Unlock()
	e.ID = l.mu.next
	l.mu.next++
	l.mu.entries = append(l.mu.entries, e)
	if e.isVictim {
		l.mu.victims++
	}
	for len(l.mu.entries) > capacity {
		dropped := 0
		if len(l.mu.entries) == capacity+1 && l.mu.victims > capacity/2 {
			dropped = slices.IndexFunc(l.mu.entries, func(e SlowEntry) bool { return e.isVictim })
		}
		if l.mu.entries[dropped].isVictim {
			l.mu.victims--
		}
		copy(l.mu.entries[1:], l.mu.entries[:dropped])
		l.mu.entries[0] = SlowEntry{}
		l.mu.entries = l.mu.entries[1:]
	}
	invariants.Check(l.mu.victims >= 0 && l.mu.victims <= len(l.mu.entries), "the slow log has miscounted its victims")
}

// TruncateArgs copies a command's arguments, truncated to the slow log's limits.
func TruncateArgs(args [][]byte, v *config.Values) []string {
	slowArgs, slowArgBytes := min(v.SlowlogMaxArgs, maxSlowArgs), int(min(v.SlowlogMaxArgBytes, maxSlowArgBytes))
	var out []string
	for i, a := range args {
		if i == slowArgs-1 && len(args) > slowArgs {
			return append(out, fmt.Sprintf("... (%d more arguments)", len(args)-slowArgs+1))
		}
		if len(a) > slowArgBytes {
			out = append(out, fmt.Sprintf("%s... (%d more bytes)", a[:slowArgBytes], len(a)-slowArgBytes))
			continue
		}
		out = append(out, string(a))
	}
	return out
}

// Newest returns up to most entries, newest first.
func (l *SlowLog) Newest(most int) []SlowEntry {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := slices.Clone(l.mu.entries[max(0, len(l.mu.entries)-most):])
	slices.Reverse(list)
	return list
}

// Len returns the number of entries.
func (l *SlowLog) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.entries)
}

// Reset removes all entries.
func (l *SlowLog) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.entries, l.mu.victims = nil, 0
}
