package session

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/server/internal/waits"
)

// maxArgOverhead bounds the bytes that the protocol adds to an argument, or to a command.
const maxArgOverhead = 16

// logIfLarge adds a request to the log of large requests if it belongs there. The client's node logs it on arrival.
func (s *session) logIfLarge(r *request) {
	if r.entry == nil || r.entry.Container() || r.isExec() || !r.entry.Row.ArityOK(len(r.args)) || s.origin != nil || s.identity.MustLogIn() {
		return
	}
	v := s.host.Config.Load()
	if size := encodedSize(r.args); size >= v.LargeRequestBytes {
		entry := s.newLogEntry(r.entry, r.args)
		entry.Bytes = size
		s.host.LargeRequests.add(entry, v.LargeRequestMaxLen)
	}
}

// encodedSize returns the size of a command as an array of bulk strings.
func encodedSize(args [][]byte) int64 {
	var digits [20]byte
	header := func(n int) int { return len("$\r\n") + len(strconv.AppendInt(digits[:0], int64(n), 10)) }
	size := header(len(args))
	for _, a := range args {
		size += header(len(a)) + len(a) + len("\r\n")
	}
	return int64(size)
}

// logCommand adds a command that has ended to the slow log and the log of large replies, if it belongs there.
func (s *session) logCommand(c *call, o *outcome, replyBytes int) {
	l, v := s.loop, s.host.Config.Load()
	if l.timing.config != v {
		l.timing.config, l.timing.limits = v, slowThresholds(v)
	}
	var waited slowWait
	isRequest := c.session != nil // otherwise it is a part of a transaction
	if r := s.timing.responses.OfCall(s.positionOf(c)); r != nil && isRequest {
		if o.batch == nil {
			r.RanOutsideLog += max(o.took, 0)
		}
		if l.now()-r.Arrived >= l.timing.limits.Period || o.took >= waits.MinLongCommand {
			waited = s.diagnose(r, c, o)
		}
	}
	// The slow log gets the commands of a transaction in place of EXEC, on the node that runs them.
	ranSlowly := o.took != untimed && s.host.isSlow(o.took) && !c.isExec()
	if ranSlowly || waited.took > 0 {
		s.logSlow(c, o, ranSlowly, waited)
	}
	if o.forwarded != nil {
		replyBytes += o.forwarded.relayedBytes
	}
	if v.LargeReplyBytes >= 0 && int64(replyBytes) >= v.LargeReplyBytes {
		s.logLargeReply(c, o, replyBytes)
	}
}

func (s *session) logLargeReply(c *call, o *outcome, bytes int) {
	ranHere := o.took != untimed && !c.exec.hasReplyOf(s.host.Config.Load().LargeReplyBytes)
	if (ranHere || o.forwarded != nil) && !s.isConsoleScan(c.entry) {
		entry := s.newLogEntry(c.entry, o.arguments())
		entry.Bytes = int64(bytes)
		s.host.LargeReplies.add(entry, s.host.Config.Load().LargeReplyMaxLen)
	}
}

// hasReplyOf reports whether a command of the transaction has a reply of that many bytes, and is logged in its place. x may be nil.
func (x *execution) hasReplyOf(bytes int64) bool {
	return x != nil && slices.ContainsFunc(x.steps, func(q execStep) bool { return q.isData && int64(q.to-q.from) >= bytes })
}

// logSlow adds a command to the slow log. If it has waited, the entry has its response time, and a last argument that names the wait.
func (s *session) logSlow(c *call, o *outcome, ranSlowly bool, waited slowWait) {
	args := o.arguments()
	if args == nil && waited.took == 0 || s.isConsoleScan(c.entry) {
		return
	}
	entry := s.newLogEntry(c.entry, args)
	entry.Took, entry.isVictim = o.took, !ranSlowly
	if waited.took > 0 {
		entry.Took = waited.took
		entry.Args = append(entry.Args, "... (waited for "+waited.wait.String()+")")
	}
	s.host.Slow.add(entry, s.host.Config.Load().SlowlogMaxLen)
}

// newLogEntry describes a command of the session, with secrets redacted. Without args, the entry has only the command's name.
func (s *session) newLogEntry(e *Entry, args [][]byte) SlowEntry {
	entry := SlowEntry{At: time.Now(), Addr: s.clientAddr(), Name: s.client.Name}
	if args == nil || e.Row.Name == execName {
		entry.Args = strings.Split(strings.ToUpper(e.Name), "|")
	} else {
		entry.Args = truncateSlowArgs(redact(e, args), s.host.Config.Load())
	}
	return entry
}
