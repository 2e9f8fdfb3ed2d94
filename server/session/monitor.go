package session

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// MONITOR shows the commands of this node's clients. Each loop formats a line per command and, at the end of an
// iteration, passes the lines to all loops, which send them to their monitors. The lines of one connection are
// therefore in command order. Without monitors, a command costs one atomic load of a value that does not change.

// monitors is the MONITOR state that all loops share.
type monitors struct {
	count        atomic.Int64 // connections
	pendingBytes atomic.Int64 // bytes of lines posted to loops and not yet delivered
}

func (m *monitors) any() bool { return m.count.Load() > 0 }

// IsMonitored reports whether any client is running MONITOR.
func (h *Host) IsMonitored() bool { return h.monitors.any() }

// maxPendingMonitorBytes limits the lines in transit between loops. Beyond it, lines are dropped and the monitors are
// disconnected, because a gap would look like an absence of commands.
const maxPendingMonitorBytes = 64 << 20

// startMonitor makes the session a monitor. It returns false if it already is one; Redis sends no reply in that case.
func (s *session) startMonitor() (begun bool) {
	if s.listener.IsMonitor {
		return false
	}
	s.listener.IsMonitor = true
	s.loop.monitors[s] = remoteMonitors{}
	s.loop.monitors[s].poll(s)
	s.host.monitors.count.Add(1)
	return true
}

// endMonitor stops MONITOR, if the session is a monitor.
func (s *session) endMonitor() {
	if s.listener.IsMonitor {
		s.listener.IsMonitor = false
		s.loop.monitors[s].poll(s)
		delete(s.loop.monitors, s)
		s.host.monitors.count.Add(-1)
	}
}

// showRequest emits the MONITOR lines of a request. Those of a transaction in the lane follow when its fate is known.
func (s *session) showRequest(r *request, e *Entry, args [][]byte) {
	switch x := r.exec; {
	case s.origin != nil && s.origin.Description().Addr == "": // an internal client of the server
	case s.origin.NamesShard(): // see monitor_relay.go
	case x == nil:
		s.showToMonitors(s.db, monitorArgs(e, args))
		s.loop.flushScriptLines()
	default:
		if x.monitorArgs = monitorArgs(e, args); !x.usesLane {
			x.showToMonitors(true)
		}
	}
}

// showToMonitors emits the MONITOR lines of a transaction: its commands if runs is true, and then EXEC.
func (x *execution) showToMonitors(runs bool) {
	s := x.session
	if x.monitorArgs == nil { // there were no monitors when EXEC arrived
		return
	}
	db := s.db
	for i := range x.steps {
		if step := &x.steps[i]; runs {
			db = step.db
			s.showToMonitors(db, monitorArgs(step.Entry, step.Args))
		}
	}
	s.showToMonitors(db, x.monitorArgs)
}

// showToMonitors emits the MONITOR line for a command whose quoted arguments are words. It does nothing if words is
// nil.
func (s *session) showToMonitors(db int, words []byte) {
	if words == nil {
		return
	}
	now := time.Now()
	addr := s.clientAddr()
	if s.origin == nil && isUnix(s.conn.LocalAddr()) {
		addr = "unix:" + s.conn.LocalAddr().String()
	}
	l := s.loop
	l.lines = fmt.Appendf(l.lines, "+%d.%06d [%d %s]", now.Unix(), now.Nanosecond()/1000, db, addr)
	l.lines = append(append(l.lines, words...), "\r\n"...)
}

// monitorArgs formats a command's arguments for MONITOR, with secrets redacted. It returns nil for commands that
// MONITOR hides, such as administrative ones.
func monitorArgs(e *Entry, args [][]byte) []byte {
	if e.Row.Flags&(command.Admin|command.SkipMonitor) != 0 && e.Row.Flags&command.RunsScript == 0 {
		return nil
	}
	size := 0
	for _, a := range args {
		size += len(a) + len(` ""`)
	}
	b := make([]byte, 0, size)
	for _, a := range redact(e, args) {
		b = appendQuoted(append(b, ' '), a)
	}
	return b
}

// appendQuoted appends arg in double quotes, escaping quotes, backslashes and bytes that are not printable ASCII.
func appendQuoted(b, arg []byte) []byte {
	const hex = "0123456789abcdef"
	b = append(b, '"')
	for _, c := range arg {
		switch at := bytes.IndexByte([]byte("\\\"\n\r\t\a\b"), c); {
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

// broadcastMonitorLines posts the MONITOR lines of this iteration to all loops.
func (l *Loop) broadcastMonitorLines() {
	l.flushScriptLines()
	if len(l.lines) == 0 && !l.linesLost {
		return
	}
	lines, tooMany := l.lines, l.linesLost
	l.lines, l.linesLost = nil, false
	m, loops := &l.host.monitors, l.host.loops
	size := int64(len(lines) * len(loops))
	lost := m.pendingBytes.Add(size) > maxPendingMonitorBytes+size || tooMany // the lines of a single iteration are always allowed
	if lost {
		m.pendingBytes.Add(-size)
		lines, size = nil, 0
	}
	each := int64(len(lines))
	for _, other := range loops {
		other.transport.Post(func() {
			m.pendingBytes.Add(-each)
			for s := range other.monitors {
				s.sendMonitorLines(lines, lost)
			}
		})
	}
}

// sendMonitorLines sends lines to a monitor. If lines were lost, it closes the connection instead.
func (s *session) sendMonitorLines(lines []byte, lost bool) {
	switch {
	case s.client.replyOff: // as in Redis, MONITOR lines count as replies
	case lost:
		s.replies.CloseSlow(maxPendingMonitorBytes)
	case s.runningExec == nil:
		s.replies.Queue(encoded(lines))
		s.replies.EnforceOnPush(s.outputLimit(), s.listener.DelayedBytes())
	case s.listener.DelayedBytes() > replies.MaxHeldBytes: // too much has piled up behind an unfinished EXEC reply
		s.replies.CloseSlow(replies.MaxHeldBytes)
	default:
		s.listener.Delay(slices.Clone(lines))
	}
}
