package session

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
)

// MONITOR shows the commands of this node's clients. A loop writes a line for each command, and hands the lines of a turn to all
// loops, which send them to their monitors. So the lines of one connection are in the order of its commands. Without monitors, a
// command costs one read of a number that does not change.

// monitors is what the loops share about clients of MONITOR.
type monitors struct {
	count        atomic.Int64 // connections
	pendingBytes atomic.Int64 // bytes of lines that loops have not taken yet
}

func (m *monitors) any() bool { return m.count.Load() > 0 }

// IsMonitored says whether somebody watches.
func (h *Host) IsMonitored() bool { return h.monitors.any() }

// maxUnderway bounds the lines on their way between loops. Beyond it lines are lost, and the monitors are disconnected, since a gap
// would look as if nothing had happened.
const maxUnderway = 64 << 20

// monitor begins MONITOR. Redis does not answer a client that is a monitor already.
func (s *session) monitor() (begun bool) {
	if s.isMonitor {
		return false
	}
	s.isMonitor = true
	s.loop.monitors[s] = struct{}{}
	s.host.monitors.count.Add(1)
	return true
}

// endMonitor ends MONITOR.
func (s *session) endMonitor() {
	if s.isMonitor {
		s.isMonitor = false
		delete(s.loop.monitors, s)
		s.host.monitors.count.Add(-1)
	}
}

// run takes a command: it is execute, with all that others want to know of it.
func (s *session) run(e *Entry, args [][]byte) (done bool) {
	if s.host.audit != nil && e != nil && s.origin == nil {
		done = s.audited(e, args)
	} else {
		done = s.runShown(e, args)
	}
	if done {
		s.commands++
		s.coldRounds = 0
	}
	return done
}

// runShown is execute, and shows the command to the monitors.
func (s *session) runShown(e *Entry, args [][]byte) (done bool) {
	if s.tracks != nil {
		defer func() {
			if done {
				s.endCaching(e)
			}
		}()
	}
	if !s.host.monitors.any() || e == nil || s.origin != nil && s.origin.addr == "" { // that is this server itself
		return s.execute(e, args)
	}
	called := e
	if e.Container() && len(args) > 1 {
		if called = s.host.Table.Sub(e, args[1]); called == nil {
			return s.execute(e, args) // and answers that there is none
		}
	}
	again := len(s.shown) > 0 && &s.shown[0] == &args[0]
	queued := s.multi != nil && (called.Own == nil || !called.Own.InMulti)
	words := quoted(called, args) // args may be gone after execute
	s.rejected, s.begins = false, nil
	if !s.execute(e, args) {
		return false
	}
	x := s.begins
	s.begins = nil
	switch {
	case again:
		s.shown = nil
	case s.rejected || queued:
	case x == nil:
		s.show(s.db, words)
		s.loop.showCalled()
	default:
		if x.words = words; !x.waits {
			x.show(true)
		}
	}
	return true
}

// show shows a transaction to the monitors: its commands, if they run, and then EXEC.
func (x *execution) show(runs bool) {
	s := x.session
	if x.words == nil { // nobody watched when it came
		return
	}
	db := s.db
	for i := range x.steps {
		if step := &x.steps[i]; runs {
			db = step.db
			s.show(db, quoted(step.entry, step.args))
		}
	}
	s.show(db, x.words)
}

// show writes a line about a command. words is nil for those that are not shown.
func (s *session) show(db int, words []byte) {
	if words == nil {
		return
	}
	now := time.Now()
	addr := s.peer()
	if s.origin == nil && isUnix(s.conn.LocalAddr()) {
		addr = "unix:" + s.conn.LocalAddr().String()
	}
	l := s.loop
	l.lines = fmt.Appendf(l.lines, "+%d.%06d [%d %s]", now.Unix(), now.Nanosecond()/1000, db, addr)
	l.lines = append(append(l.lines, words...), "\r\n"...)
}

// quoted is a command's arguments as MONITOR shows them, without passwords; nil: it is not shown, as what administers the server.
func quoted(e *Entry, args [][]byte) []byte {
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

// appendQuoted appends an argument in quotes, with escapes for what is not visible ASCII.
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

// passLines hands the turn's lines to all loops.
func (l *Loop) passLines() {
	l.showCalled()
	if len(l.lines) == 0 && !l.linesLost {
		return
	}
	lines, tooMany := l.lines, l.linesLost
	l.lines, l.linesLost = nil, false
	m, loops := &l.host.monitors, l.host.loops
	size := int64(len(lines) * len(loops))
	lost := m.pendingBytes.Add(size) > maxUnderway+size || tooMany // one turn's lines may always go
	if lost {
		m.pendingBytes.Add(-size)
		lines, size = nil, 0
	}
	each := int64(len(lines))
	for _, other := range loops {
		other.transport.Post(func() {
			m.pendingBytes.Add(-each)
			for s := range other.monitors {
				s.hearLines(lines, lost)
			}
		})
	}
}

// hearLines sends lines to the loop's monitors.
func (s *session) hearLines(lines []byte, lost bool) {
	switch {
	case s.client.replyOff: // as in Redis, lines are replies
	case lost:
		s.closeSlow(maxUnderway)
	case s.runningExec == nil:
		s.queueReply(encoded(lines))
		s.checkMessages()
	case s.lateBytes > mostHeld: // a reply that is being put together takes too long
		s.closeSlow(mostHeld)
	default:
		s.deliverLater(slices.Clone(lines))
	}
}
