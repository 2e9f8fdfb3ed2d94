package session

import (
	"fmt"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/node"
)

// Clients give up on a script that blocks its shard for seconds, and send it again. In the log, each of those calls would run
// in full. Further calls of such a script therefore wait outside the log, and are dropped if their clients disconnect.

// busyScriptReply is the reply to a dropped call, which a client that has only half-closed its connection still reads.
const busyScriptReply = "BUSY An earlier call of this script is still running, and the connection was closed. This call had no effect."

// stoppedScriptReply is the reply to a call that node.Shard.ScriptRefusal refuses.
const stoppedScriptReply = "ERR An earlier call of this script was stopped at a limit, so it is refused for another %d seconds. " +
	"This call had no effect. Split its work, or raise script-max-steps or script-max-memory."

// busyScriptWait is the state of a wait for the end of a script.
type busyScriptWait struct {
	shard  *node.Shard
	script *keyspace.LongScript
}

var forBusyScript = &waitKind{name: "script", charged: waits.OtherCommand, poll: func(s *session, state any, _ time.Time) bool {
	x := state.(busyScriptWait)
	return s.hungUp || x.shard.BusyScript() != x.script
}}

// awaitBusyScript holds back or drops a write that calls the script with which its shard is busy. It refuses one that calls a
// script which the shard has just undone.
func (s *session) awaitBusyScript(r *request, ls *loopShard) step {
	if left := ls.shard.ScriptRefusal(r.callsStopped); left > 0 {
		return s.reject(r, fmt.Sprintf(stoppedScriptReply, (left+time.Second-1)/time.Second))
	}
	busy := ls.shard.BusyScript()
	switch {
	case busy == nil || !r.calls(busy.Function, busy.Name, nil):
		return proceed
	case s.hungUp:
		return s.reject(r, busyScriptReply)
	}
	s.block(forBusyScript, busyScriptWait{ls.shard, busy})
	return retry
}

// callsStopped is calls for a script that has been undone.
func (r *request) callsStopped(s *keyspace.StoppedScript, anyKeys bool) bool {
	if anyKeys {
		return r.calls(s.Function, s.Name, nil)
	}
	return r.calls(s.Function, s.Name, &s.Keys)
}

// calls reports whether the request, or a command of its transaction, calls the given script or function. keys is the
// command.ScriptKeysDigest that the call must have, or nil.
func (r *request) calls(function bool, name string, keys *uint64) bool {
	matches := func(desc *command.Command, db int, args [][]byte, p *script.Program) bool {
		isNamed := !function && p != nil && p.Hash == name
		if desc.ByFunction() {
			isNamed = function && string(args[1]) == name
		}
		return isNamed && (keys == nil || *keys == command.ScriptKeysDigest(db, args))
	}
	if r.exec == nil {
		return matches(r.entry.Descriptor, r.db, r.args, r.program)
	}
	return slices.ContainsFunc(r.exec.steps, func(q execStep) bool { return matches(q.Entry.Descriptor, q.db, q.Args, q.Program) })
}
