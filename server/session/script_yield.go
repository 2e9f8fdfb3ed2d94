package session

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/resp"
)

// A script in a batch yields if it runs long before its first write (engine/command/scripts_yield.go). Its session then
// runs it on a worker. If it attempts a write there, it returns to the log with an allowance that is large enough.
//
// A script can run again only if no later command of its client has overtaken it. A session therefore holds back the
// commands behind a script, unless the script has proved to be quick. Pipelines of quick scripts still share a batch.
// If such a script yields nevertheless and has been overtaken, its client gets TRYAGAIN.

const (
	// probeAllowance is the allowance, in steps, with which a script proves to be quick.
	probeAllowance = command.MinScriptAllowance
	// usualAllowance is the allowance of other scripts. It takes less than a second.
	usualAllowance = 16 * probeAllowance
	// maxProbes limits the scripts that one session probes, because some clients generate a new source for each call.
	maxProbes = 64
	// maxRatedScripts limits the scripts and functions that a loop remembers as quick or slow.
	maxRatedScripts = 4096
)

// scriptName identifies a script by its hash, or a function by its name.
type scriptName struct {
	function bool
	name     string
}

// batchedScript is a session's state for the script that it last added to a batch.
type batchedScript struct {
	request      request // without its arguments
	commandCount uint64  // the session's commandCount, including the script
	kills        uint64  // Running.killRequests when the script was added
	commandName  []byte  // as sent by the client
	probed       scriptName
	probes       int // number of scripts that the session has probed
}

// planScript returns the allowance for a script that is about to join a batch, and whether later commands must wait for it.
func (s *session) planScript(r *request) scriptPlan {
	name := r.scriptName()
	quick, rated := s.loop.quickScripts[name]
	switch {
	case r.stepsToWrite > probeAllowance:
		s.loop.rateScript(name, false)
		return scriptPlan{allowance: 2*r.stepsToWrite + usualAllowance, holds: true}
	case !rated && s.script.probes < maxProbes:
		return scriptPlan{allowance: probeAllowance, holds: true, probed: name}
	}
	return scriptPlan{allowance: usualAllowance, holds: rated && !quick}
}

// scriptPlan is the result of planScript.
type scriptPlan struct {
	allowance int64
	holds     bool
	probed    scriptName // zero unless the call decides whether the script is quick
}

// scriptName returns the name of the script or function that the request runs.
func (r *request) scriptName() scriptName {
	if r.entry.Row.ByFunction() {
		return scriptName{true, string(r.args[1])}
	}
	return scriptName{false, hashOf(r.program)}
}

// noteBatchedScript records a script that has become the session's latest call.
func (s *session) noteBatchedScript(r *request, plan scriptPlan) {
	if r.delivery != inSequence { // the attempt has not reached a batch
		return
	}
	x := &s.script
	x.request, x.commandCount, x.kills = *r, s.commandCount, s.host.Running.killRequests(r.entry.Row.ByFunction()).Load()
	x.request.args, x.commandName, x.probed = nil, append(x.commandName[:0], r.args[0]...), plan.probed
	if !r.announced {
		x.commandCount++
	}
	if plan.holds {
		s.holdUntil = s.replies.Issued()
	}
	if plan.probed.name != "" {
		x.probes++
	}
}

// addScriptToBatch adds a read-only script in its logged form to the open batch, or lets it wait for the unfinished calls.
func (s *session) addScriptToBatch(r *request, ls *loopShard, row *command.Command, args [][]byte) step {
	if !ls.shard.Leads() {
		return retry
	}
	plan := s.planScript(r)
	defer s.noteBatchedScript(r, plan)
	args = command.WithScriptAllowance(args, plan.allowance) // it applies if Apply finds no free view
	if s.unfinished() > 0 {
		return s.readBehindCalls(r, ls, row, args)
	}
	return s.addReadToBatch(r, ls, row, args)
}

// rateScript records whether a script is quick.
func (l *Loop) rateScript(name scriptName, quick bool) {
	const maxNameBytes = 256
	if name.name == "" || len(name.name) > maxNameBytes {
		return
	}
	if l.quickScripts == nil || len(l.quickScripts) >= maxRatedScripts {
		l.quickScripts = map[scriptName]bool{}
	}
	l.quickScripts[name] = quick
}

// handleYield continues the yielded call i on a worker, or kills it. It returns false if the call has been overtaken,
// and must get the reply that the engine wrote.
func (b *batch) handleYield(i int) bool {
	n := &b.pending[i]
	s, row := n.session, n.entry.Row
	args := resp.CloneArgs(command.Unlogged(b.argsOf(i)))
	name := scriptName{row.ByFunction(), string(args[1])}
	if !name.function && !strings.HasPrefix(string(args[0]), "EVALSHA") {
		name.name = script.Hash(args[1])
	}
	b.loop.rateScript(name, false)
	if n.stream != nil && !s.closed && s.host.protectsReads() { // the call's tag has not protected the earlier replies
		n.stream.RequireReceipt()
	}
	if s.closed || s.script.request.seq != n.seq || s.commandCount > s.script.commandCount {
		return false
	}
	if b.loop.host.Running.killRequests(name.function).Load() != s.script.kills {
		s.finishUnapplied(n.call, encodeError("ERR "+errKilled.Error()+" script: "+name.name))
		return true
	}
	if args[0] = []byte(string(s.script.commandName)); row.BySHA() {
		args[1] = []byte(name.name)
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
