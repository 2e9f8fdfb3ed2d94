package session

import (
	"fmt"
	"slices"
	"time"

	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/config"
)

// SlowLog remembers commands that took long (slowlog-log-slower-than, slowlog-max-len). timing.go decides which time counts. The
// server's own commands that ask all loops or wait for a worker (CLIENT LIST, CONFIG SET) are not in it.
type SlowLog struct {
	mu struct {
		lock.Leaf
		next    int64
		entries []SlowEntry // oldest first
	}
}

// SlowEntry is a command that took long.
type SlowEntry struct {
	ID         int64
	At         time.Time
	Took       time.Duration
	Args       []string // shortened
	Addr, Name string   // the client's
}

// Limits that hold whatever slowlog-entry-max-argc, slowlog-entry-max-string-len and slowlog-max-len say.
const (
	maxSlowArgs     = 1 << 10
	maxSlowArgBytes = 16 << 10
	slowMost        = 1 << 16 // entries
)

// ConsoleName is the client name of the console's connections. It also reaches the leader with forwarded commands.
const ConsoleName = "console"

// consoleScans are the commands with which the console browses and measures keys. They would push the applications' commands out of the slow log.
var consoleScans = map[string]bool{"scan": true, "hscan": true, "sscan": true, "randomkey": true, "dbsize": true, "memory|usage": true}

// isSlow says whether a duration is one for the slow log.
func (h *Host) isSlow(took time.Duration) bool {
	least := h.Config.Load().SlowlogLogSlowerThan
	return least >= 0 && took.Microseconds() >= least
}

// note remembers a command of s. It runs on the session's loop.
func (l *SlowLog) note(s *session, c *Entry, args [][]byte, took time.Duration) {
	if s.client.Name == ConsoleName && consoleScans[c.Name] {
		return
	}
	e := SlowEntry{At: time.Now(), Took: took, Args: slowArgsOf(redact(c, args), s.host.Config.Load()), Addr: s.peer(), Name: s.client.Name}
	l.add(e, s.host)
}

// most is how many entries there may be.
func (l *SlowLog) most(h *Host) int { return int(min(h.Config.Load().SlowlogMaxLen, slowMost)) }

// add gives an entry its number.
func (l *SlowLog) add(e SlowEntry, h *Host) {
	most := l.most(h)
	l.mu.Lock()
	defer l.mu.Unlock()
	e.ID = l.mu.next
	l.mu.next++
	l.mu.entries = append(l.mu.entries, e)
	if over := len(l.mu.entries) - most; over > 0 {
		clear(l.mu.entries[:over])
		l.mu.entries = l.mu.entries[over:]
	}
}

// redact replaces the passwords among a command's arguments.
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

// slowArgsOf shortens a command to what is kept of it.
func slowArgsOf(args [][]byte, v *config.Values) []string {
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

// Newest are the newest entries, the last one first, at most so many.
func (l *SlowLog) Newest(most int) []SlowEntry {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := slices.Clone(l.mu.entries[max(0, len(l.mu.entries)-most):])
	slices.Reverse(list)
	return list
}

// Len is how many entries there are.
func (l *SlowLog) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.entries)
}

// Reset forgets all of them.
func (l *SlowLog) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.entries = nil
}
