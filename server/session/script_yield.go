package session

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// A script in a batch yields if it runs long before its first write (engine/command/scripts_yield.go). Its session then
// runs it on a worker. If it attempts a write there, it returns to the log with an allowance that is large enough.
//
// Package readplan decides the allowance, and whether later commands wait. If a script yields after they have overtaken it, its
// client gets TRYAGAIN.

// batchedScript is a session's state for the script that it last added to a batch.
type batchedScript struct {
	request      request // without its arguments
	commandCount uint64  // the session's commandCount, including the script
	kills        uint64  // Running.killRequests when the script was added
	commandName  []byte  // as sent by the client
	pace         readplan.ScriptClient
}

// scriptName returns the name of the script or function that the request runs.
func (r *request) scriptName() readplan.ScriptName {
	if r.entry.Descriptor.ByFunction() {
		return readplan.ScriptName{Function: true, Text: string(r.args[1])}
	}
	return readplan.ScriptName{Text: hashOf(r.program)}
}

// noteBatchedScript records a script that has become the session's latest call.
func (s *session) noteBatchedScript(r *request, plan readplan.ScriptPlan) {
	if r.delivery != inSequence { // the attempt has not reached a batch
		return
	}
	x := &s.script
	x.request, x.commandCount, x.kills = *r, s.commandCount, s.host.Running.killRequests(r.entry.Descriptor.ByFunction()).Load()
	x.request.args, x.commandName = nil, append(x.commandName[:0], r.args[0]...)
	if !r.announced {
		x.commandCount++
	}
	if plan.Holds {
		s.holdUntil = s.replies.Issued()
	}
	x.pace.Begin(plan)
}

// handleYield continues the yielded call i on a worker, or kills it. It returns false if the call has been overtaken,
// and must get the reply that the engine wrote.
func (b *batch) handleYield(i int) bool {
	n := &b.pending[i]
	s, desc := n.session, n.entry.Descriptor
	args := resp.CloneArgs(command.Unlogged(b.argsOf(i)))
	name := readplan.ScriptName{Function: desc.ByFunction(), Text: string(args[1])}
	if !name.Function && !strings.HasPrefix(string(args[0]), "EVALSHA") {
		name.Text = script.Hash(args[1])
	}
	b.loop.scriptRatings.Rate(name, false)
	if n.stream != nil && !s.closed { // the call's tag has not protected the earlier replies
		n.stream.RequireReceipt()
	}
	if s.closed || s.script.request.seq != n.seq || s.commandCount > s.script.commandCount {
		return false
	}
	if b.loop.host.Running.killRequests(name.Function).Load() != s.script.kills {
		s.finishUnapplied(n.call, encodeError("ERR "+errKilled.Error()+" script: "+name.Text))
		return true
	}
	if args[0] = []byte(string(s.script.commandName)); desc.BySHA() {
		args[1] = []byte(name.Text)
	}
	r := s.script.request
	r.args, r.ownsArgs, r.announced, r.delivery, r.retries = args, true, true, afterCalls, retries{yielded: true}
	if len(s.pendingCommands) > 0 && s.pendingCommands[0] == &s.req { // the next request waits for another attempt
		s.pendingCommands[0], s.req = new(s.req), request{}
	}
	s.pendingCommands = slices.Insert(s.pendingCommands, 0, &r)
	s.completeCall(n.seq, n.slot, resp.Reply{})
	return true
}
