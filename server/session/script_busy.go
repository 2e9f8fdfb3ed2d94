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
const stoppedScriptReply = "ERR An earlier call of this script with the same keys and arguments was stopped at a limit, " +
	"so it is refused for another %d seconds. This call had no effect. " +
	"Split its work, or raise script-max-steps or script-max-memory."

// busyScriptWait is the state of a wait for the end of a script.
type busyScriptWait struct {
	shard  *node.Shard
	script *keyspace.LongScript
}

var forBusyScript = &waitKind{name: "script", charged: waits.OtherCommand, poll: func(s *session, state any, _ time.Time) bool {
	x := state.(busyScriptWait)
	return s.hungUp || x.shard.BusyScript() != x.script
}}

// awaitBusyScript holds back or drops a write that calls the script with which its shard is busy. It refuses one that repeats a
// call which the shard has just undone.
func (s *session) awaitBusyScript(r *request, ls *loopShard) step {
	if left := r.scriptRefusal(ls.shard); left > 0 {
		return s.reject(r, fmt.Sprintf(stoppedScriptReply, (left+time.Second-1)/time.Second))
	}
	busy := ls.shard.BusyScript()
	switch {
	case busy == nil || !r.calls(busy):
		return proceed
	case s.hungUp:
		return s.reject(r, busyScriptReply)
	}
	s.block(forBusyScript, busyScriptWait{ls.shard, busy})
	return retry
}

// scriptRefusal returns for how much longer a shard refuses one of the request's scripts, or 0.
func (r *request) scriptRefusal(shard *node.Shard) (left time.Duration) {
	if !shard.MayRefuseScripts() {
		return 0
	}
	r.anyScript(func(isFunction bool, name string, db int, args [][]byte) bool {
		left = shard.ScriptRefusal(command.ScriptCallOf(isFunction, name, db, args))
		return left > 0
	})
	return left
}

// calls reports whether the request calls the same script or function as a running call.
func (r *request) calls(s *keyspace.LongScript) bool {
	return r.anyScript(func(isFunction bool, name string, _ int, _ [][]byte) bool {
		return isFunction == s.Function && name == s.Name
	})
}

// anyScript reports whether the request, or a command of its transaction, calls a script or function for which test is true.
func (r *request) anyScript(test func(isFunction bool, name string, db int, args [][]byte) bool) bool {
	matches := func(desc *command.Command, db int, args [][]byte, p *script.Program) bool {
		if desc.ByFunction() {
			return test(true, string(args[1]), db, args)
		}
		return p != nil && test(false, p.Hash, db, args)
	}
	if r.exec == nil {
		return matches(r.entry.Descriptor, r.db, r.args, r.program)
	}
	return slices.ContainsFunc(r.exec.steps, func(q execStep) bool { return matches(q.Entry.Descriptor, q.db, q.Args, q.Program) })
}
