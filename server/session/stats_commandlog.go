package session

import (
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
)

// This file fills the logs of COMMANDLOG. They omit server commands that use Gather or Client.Work, such as CLIENT LIST and CONFIG SET.

// consoleScans are the commands with which the console browses keys and polls the nodes. They would push the applications' commands out of the slow log.
var consoleScans = map[string]bool{
	"scan": true, "hscan": true, "sscan": true, "db.prefixes": true, "dbsize": true, "memory|usage": true,
	"info": true, "latency|doctor": true, "slowlog|get": true, "client|list": true, "acl|list": true, "acl|log": true,
}

// isConsoleScan reports whether the client is the console, and the command one of consoleScans.
func (s *session) isConsoleScan(e *Entry) bool { return s.client.Console && consoleScans[e.Name] }

// logLimits updates and returns the thresholds of the logs. It is called before a session runs commands, and after each command.
func (l *Loop) logLimits() *stats.LogLimits {
	if v := l.host.Config.Load(); v != l.thresholds.Config {
		l.thresholds = stats.LogLimitsOf(v)
	}
	return &l.thresholds
}

// logIfLarge adds a request to the log of large requests if it belongs there. The client's node logs it on arrival.
func (s *session) logIfLarge(r *request, limits *stats.LogLimits) {
	if r.entry == nil || r.entry.Container() || r.isExec() || !r.entry.Descriptor.ArityOK(len(r.args)) || !s.duties.Reports || s.identity.MustLogIn() {
		return
	}
	if size := stats.EncodedSize(r.args); size >= limits.LargeRequest {
		entry := r.entry.logEntry(r.args, Client{s}.Addr(), s.client.Name, limits.Config)
		entry.Bytes = size
		s.host.LargeRequests.Add(entry, limits.Config.LargeRequestMaxLen)
	}
}

// logOutlier adds a command that has ended to the slow log and the log of large replies, as far as it belongs there. late is its
// response if that needs a diagnosis, and otherwise nil.
func (s *session) logOutlier(c *call, o *outcome, late *waits.Response, replyBytes int64, limits *stats.LogLimits) {
	var waited slowWait
	if late != nil {
		waited = s.diagnose(late, c, o, limits.Waits)
	}
	if s.isConsoleScan(c.entry) {
		return
	}
	// The slow log gets the commands of a transaction in place of EXEC, on the node that runs them.
	ranSlowly := o.took >= limits.Slow && !c.isExec()
	ranHere := o.took != untimed && !c.exec.hasReplyOf(limits.LargeReply)
	isLarge := replyBytes >= limits.LargeReply && (ranHere || o.forwarded != nil)
	if !ranSlowly && waited.took == 0 && !isLarge {
		return
	}
	args, v := o.arguments(), limits.Config
	entry := c.entry.logEntry(args, Client{s}.Addr(), s.client.Name, v)
	if isLarge {
		large := entry
		large.Bytes = replyBytes
		s.host.LargeReplies.Add(large, v.LargeReplyMaxLen)
	}
	entry.Took = o.took
	if waited.took > 0 { // the entry has the response time, and a last argument that names the wait
		entry.Took = waited.took
		entry.Args = append(slices.Clip(entry.Args), "... (waited for "+waited.wait.String()+")")
	}
	switch {
	case ranSlowly && (args != nil || waited.took > 0):
		s.host.Slow.Add(entry, v.SlowlogMaxLen)
	case waited.took > 0:
		s.host.Slow.AddVictim(entry, v.SlowlogMaxLen)
	}
}

// hasReplyOf reports whether a command of the transaction has a reply of that many bytes, and is logged in its place. x may be nil.
func (x *execution) hasReplyOf(bytes int64) bool {
	return x != nil && slices.ContainsFunc(x.steps, func(q execStep) bool { return q.isData && int64(q.to-q.from) >= bytes })
}

// logEntry describes a command of a client, with secrets redacted. Without args, the entry has only the command's name.
func (e *Entry) logEntry(args [][]byte, addr, name string, v *config.Values) stats.SlowEntry {
	entry := stats.SlowEntry{At: time.Now(), Addr: addr, Name: name}
	if args == nil || e.Descriptor.Name == execName {
		entry.Args = strings.Split(strings.ToUpper(e.Name), "|")
	} else {
		entry.Args = stats.TruncateArgs(redact(e, args), v)
	}
	return entry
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
