package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/server/session/internal/push"
	"github.com/larder-db/larder/server/session/internal/replies"
	"github.com/larder-db/larder/server/transport"
)

// This file connects sessions and loops to push.MonitorHub. MONITOR shows the commands of this node's clients.

// IsMonitored reports whether any client is running MONITOR.
func (h *Host) IsMonitored() bool { return h.monitors.Any() }

// Monitor makes the client a monitor. It returns false if it already is one; Redis sends no reply in that case.
func (c Client) Monitor() bool {
	s := c.s
	if s.listener.IsMonitor {
		return false
	}
	s.listener.IsMonitor = true
	s.loop.monitors[s] = remoteMonitors{}
	s.loop.monitors[s].poll(s)
	s.host.monitors.Join()
	return true
}

// endMonitor stops MONITOR, if the session is a monitor.
func (s *session) endMonitor() {
	if s.listener.IsMonitor {
		s.listener.IsMonitor = false
		s.loop.monitors[s].poll(s)
		delete(s.loop.monitors, s)
		s.host.monitors.Leave()
	}
}

// showRequest emits the MONITOR lines of a request. Those of a transaction in the lane follow when its fate is known.
func (s *session) showRequest(r *request, e *Entry, args [][]byte) {
	switch x := r.exec; {
	case s.origin != nil && s.origin.Description().Addr == "": // an internal client of the server
	case s.origin.NamesShard(): // see monitor_relay.go
	case x == nil:
		s.loop.lines.Add(time.Now(), s.db, monitorSource(s.conn, Client{s}.Addr()), monitorArgs(e, args))
		s.loop.lines.FlushScripts()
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
			s.loop.lines.Add(time.Now(), db, monitorSource(s.conn, Client{s}.Addr()), monitorArgs(step.Entry, step.Args))
		}
	}
	s.loop.lines.Add(time.Now(), db, monitorSource(s.conn, Client{s}.Addr()), x.monitorArgs)
}

// monitorSource returns the name under which MONITOR shows a client with the given address.
func monitorSource(c *transport.Conn, addr string) string {
	if !c.Trusted() && isUnix(c.LocalAddr()) {
		return "unix:" + c.LocalAddr().String()
	}
	return addr
}

// monitorArgs formats a command's arguments for MONITOR, with secrets redacted. It returns nil for commands that
// MONITOR hides, such as administrative ones.
func monitorArgs(e *Entry, args [][]byte) []byte {
	if push.HiddenFromMonitor(e.Descriptor.Flags) {
		return nil
	}
	return push.Quote(redact(e, args))
}

// broadcastMonitorLines posts the MONITOR lines of this iteration to all loops.
func (l *Loop) broadcastMonitorLines() {
	if l.lines.IsEmpty() {
		return
	}
	hub, loops := &l.host.monitors, l.host.loops
	batch := hub.Send(&l.lines, len(loops))
	for _, other := range loops {
		other.transport.Post(func() {
			hub.Received(batch)
			for s := range other.monitors {
				s.sendMonitorLines(batch.Lines, batch.Lost)
			}
		})
	}
}

// sendMonitorLines sends lines to a monitor. If lines were lost, it closes the connection instead.
func (s *session) sendMonitorLines(lines []byte, lost bool) {
	switch {
	case s.client.replyOff: // as in Redis, MONITOR lines count as replies
	case lost:
		s.replies.CloseSlow(push.MaxMonitorBytes)
	case s.runningExec == nil:
		s.replies.Queue(encoded(lines))
		s.replies.EnforceOnPush(s.outputLimit(), s.listener.DelayedBytes())
	case s.listener.DelayedBytes() > replies.MaxHeldBytes: // too much has piled up behind an unfinished EXEC reply
		s.replies.CloseSlow(replies.MaxHeldBytes)
	default:
		s.listener.Delay(slices.Clone(lines))
	}
}
