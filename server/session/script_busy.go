package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/internal/waits"
	"github.com/larder-db/larder/server/node"
)

// Clients give up on a script that blocks its shard for seconds, and send it again. In the log, each of those calls would run
// in full. Further calls of such a script therefore wait outside the log, and are dropped if their clients disconnect.

// busyScriptReply is the reply to a dropped call, which a client that has only half-closed its connection still reads.
const busyScriptReply = "BUSY An earlier call of this script is still running, and the connection was closed. This call had no effect."

// busyScriptWait is the state of a wait for the end of a script.
type busyScriptWait struct {
	shard  *node.Shard
	script *keyspace.LongScript
}

var forBusyScript = &waitKind{name: "script", charged: waits.OtherCommand, poll: func(s *session, state any, _ time.Time) bool {
	x := state.(busyScriptWait)
	return s.hungUp || x.shard.Internal().BusyScript() != x.script
}}

// awaitBusyScript holds back or drops a write that calls the script with which its shard is busy.
func (s *session) awaitBusyScript(r *request, ls *loopShard) step {
	busy := ls.shard.Internal().BusyScript()
	switch {
	case busy == nil || !r.calls(busy):
		return proceed
	case s.hungUp:
		return s.reject(r, busyScriptReply)
	}
	s.block(forBusyScript, busyScriptWait{ls.shard, busy})
	return retry
}

// calls reports whether the request, or a command of its transaction, calls the given script or function.
func (r *request) calls(running *keyspace.LongScript) bool {
	matches := func(row *command.Command, args [][]byte, p *script.Program) bool {
		if row.ByFunction() {
			return running.Function && string(args[1]) == running.Name
		}
		return !running.Function && p != nil && p.Hash == running.Name
	}
	if r.exec == nil {
		return matches(r.entry.Row, r.args, r.program)
	}
	return slices.ContainsFunc(r.exec.steps, func(q execStep) bool { return matches(q.Entry.Row, q.Args, q.Program) })
}
