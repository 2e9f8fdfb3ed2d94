package push

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/invariants"
)

// This file formats the lines of MONITOR, and accounts for them on their way between event loops.
//
// Each loop collects a line per command. At the end of an iteration, it passes the lines to all loops, which send them to their
// monitors. Without monitors, a command costs one atomic load of a value that does not change.
//
// Invariants:
//
//   - The lines of one connection are in command order, and the calls of a script follow the script.
//   - Lines are never dropped silently, because a gap would look like an absence of commands. A batch reports the loss instead.
//   - The lines in transit are limited to MaxMonitorBytes, plus one batch for each loop.

const (
	// MaxMonitorBytes limits the lines in transit between loops.
	MaxMonitorBytes = 64 << 20
	// maxScriptBytes limits the lines that are collected for the scripts of one reply.
	maxScriptBytes = 16 << 20
)

// MonitorHub is the state that all loops share. The zero value has no monitors.
type MonitorHub struct {
	monitors     atomic.Int64 // connections
	pendingBytes atomic.Int64 // of the batches that loops have not received yet
}

// Any reports whether a client is running MONITOR.
func (h *MonitorHub) Any() bool { return h.monitors.Load() > 0 }

// Join counts a new monitor.
func (h *MonitorHub) Join() { h.monitors.Add(1) }

// Leave undoes Join.
func (h *MonitorHub) Leave() {
	left := h.monitors.Add(-1)
	invariants.Check(left >= 0, "more monitors have left than have joined")
}

// MonitorBatch has the lines of one iteration of a loop.
type MonitorBatch struct {
	Lines []byte // shared, and never modified
	Lost  bool   // lines were dropped, so monitors must be disconnected
}

// Send takes the lines that a loop has collected. The caller passes the batch to each of the loops, which then calls Received.
func (h *MonitorHub) Send(l *MonitorLines, loops int) MonitorBatch {
	l.FlushScripts()
	b := MonitorBatch{l.text, l.lost}
	l.text, l.lost = nil, false
	size := int64(len(b.Lines) * loops)
	if earlier := h.pendingBytes.Add(size) - size; earlier > MaxMonitorBytes || b.Lost {
		h.pendingBytes.Add(-size)
		return MonitorBatch{Lost: true}
	}
	return b
}

// Received records that a batch has reached one loop.
func (h *MonitorHub) Received(b MonitorBatch) {
	left := h.pendingBytes.Add(-int64(len(b.Lines)))
	invariants.Check(left >= 0, "a loop has received lines that were not sent")
}

// MonitorLines collects the lines of an event loop during an iteration. The zero value is empty.
type MonitorLines struct {
	text    []byte
	scripts []byte // the calls of scripts whose own lines are not in text yet
	lost    bool
}

// IsEmpty reports whether there is nothing to send.
func (l *MonitorLines) IsEmpty() bool { return len(l.text)+len(l.scripts) == 0 && !l.lost }

// Add adds the line of a command, unless words is nil. words is a result of Quote, and source is the client's address.
func (l *MonitorLines) Add(at time.Time, db int, source string, words []byte) {
	l.text = appendLine(l.text, at, db, source, words)
}

// HoldScripts keeps the calls of scripts until FlushScripts.
func (l *MonitorLines) HoldScripts(s *ScriptLines) {
	l.scripts = append(l.scripts, s.text...)
	l.lost = l.lost || s.truncated
}

// FlushScripts adds the calls of scripts behind the lines so far.
func (l *MonitorLines) FlushScripts() {
	if len(l.scripts) > 0 {
		l.text, l.scripts = append(l.text, l.scripts...), nil
	}
}

// ScriptLines collects the calls of scripts on the goroutine that runs them. The zero value is empty.
type ScriptLines struct {
	text      []byte
	truncated bool // text has exceeded maxScriptBytes, and a later line is missing
}

// HasRoom reports whether the caller may add a line. If not, the line counts as lost.
func (s *ScriptLines) HasRoom() bool {
	s.truncated = s.truncated || len(s.text) > maxScriptBytes
	return !s.truncated
}

// Add is like MonitorLines.Add.
func (s *ScriptLines) Add(at time.Time, db int, words []byte) {
	s.text = appendLine(s.text, at, db, "lua", words)
}

// Merge adds the calls of other scripts.
func (s *ScriptLines) Merge(other *ScriptLines) {
	s.truncated = s.truncated || other.truncated
	if s.HasRoom() {
		s.text = append(s.text, other.text...)
	}
}

func appendLine(dst []byte, at time.Time, db int, source string, words []byte) []byte {
	if words == nil {
		return dst
	}
	dst = fmt.Appendf(dst, "+%d.%06d [%d %s]", at.Unix(), at.Nanosecond()/1000, db, source)
	return append(append(dst, words...), "\r\n"...)
}

// HiddenFromMonitor reports whether MONITOR omits a command with the given flags, as it does administrative ones.
func HiddenFromMonitor(flags command.Flags) bool {
	return flags&(command.Admin|command.SkipMonitor) != 0 && flags&command.RunsScript == 0
}

// Quote formats a command's arguments. The caller has redacted secrets.
func Quote(args [][]byte) (words []byte) {
	size := 0
	for _, a := range args {
		size += len(a) + len(` ""`)
	}
	words = make([]byte, 0, size)
	for _, a := range args {
		words = appendQuoted(append(words, ' '), a)
	}
	return words
}

// appendQuoted appends arg in double quotes, escaping quotes, backslashes and bytes that are not printable ASCII.
func appendQuoted(b, arg []byte) []byte {
	const hex = "0123456789abcdef"
	b = append(b, '"')
	for _, c := range arg {
		switch at := strings.IndexByte("\\\"\n\r\t\a\b", c); {
		case at >= 0:
			b = append(b, '\\', `\"nrtab`[at])
		case c >= ' ' && c <= '~':
			b = append(b, c)
		default:
			b = append(b, '\\', 'x', hex[c>>4], hex[c&15])
		}
	}
	return append(b, '"')
}
