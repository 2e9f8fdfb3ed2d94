package session

import (
	"fmt"
	"slices"
	"time"

	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/config"
)

// SlowLog holds the commands that exceeded slowlog-log-slower-than, up to slowlog-max-len. See stats_timing.go for how
// they are timed. It omits server commands that use Gather or Client.Work, such as CLIENT LIST and CONFIG SET.
// The other logs of COMMANDLOG have the same type; stats_commandlog.go fills them all.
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

// ConsoleName is the client name of the console's connections. It also reaches the leader with forwarded commands.
const ConsoleName = "console"

// consoleScans are the commands with which the console browses keys and asks other nodes. They would push the applications' commands out of the slow log.
var consoleScans = map[string]bool{"scan": true, "hscan": true, "sscan": true, "randomkey": true, "dbsize": true, "memory|usage": true, "latency|doctor": true}

// isSlow reports whether a command of this duration belongs in the slow log.
func (h *Host) isSlow(took time.Duration) bool {
	least := h.Config.Load().SlowlogLogSlowerThan
	return least >= 0 && took.Microseconds() >= least
}

func (s *session) isConsoleScan(e *Entry) bool {
	return s.client.Name == ConsoleName && consoleScans[e.Name]
}

// capacity returns the maximum number of entries.
func (l *SlowLog) capacity(h *Host) int {
	return int(min(h.Config.Load().SlowlogMaxLen, maxSlowEntries))
}

// add assigns an ID to e, appends it, and drops the oldest entries beyond maxLen. Victims are dropped first while they fill more
// than half of the log, so that they cannot push out the command that has delayed them.
func (l *SlowLog) add(e SlowEntry, maxLen int64) {
	capacity := int(min(maxLen, maxSlowEntries))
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
}

// redact returns args with secrets, such as passwords, replaced. It does not modify args.
func redact(e *Entry, args [][]byte) [][]byte {
	if e.Own == nil || e.Own.Secret == nil {
		return args
	}
	secret, shown := e.Own.Secret(args), slices.Clone(args)
	for i := 1; i < len(args); i++ {
		if secret(i) {
			shown[i] = []byte("(redacted)")
		}
	}
	return shown
}

// truncateSlowArgs copies a command's arguments, truncated to the slow log's limits.
func truncateSlowArgs(args [][]byte, v *config.Values) []string {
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
