package session

import (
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
	seq          uint64 // position among the session's calls
	commandCount uint64 // the session's commandCount before the script
	kills        uint64 // Running.killRequests when the script was added
	commandName  []byte // as sent by the client
	probed       scriptName
	probes       int   // number of scripts that the session has probed
	stepsToWrite int64 // steps that the next script has taken on a worker before it attempted a write
	resumesNext  bool  // the next script has yielded, and continues on a worker
}

// planScript returns the allowance for a script that is about to join a batch, and whether later commands must wait for
// it. p is nil for a function.
func (s *session) planScript(e *Entry, args [][]byte, p *script.Program) (plan scriptPlan) {
	var quick, rated bool
	if e.Row.ByFunction() {
		quick, rated = s.loop.quickScripts[scriptName{true, string(args[1])}]
	} else {
		quick, rated = s.loop.quickScripts[scriptName{false, hashOf(p)}]
	}
	switch steps := s.script.stepsToWrite; {
	case steps > probeAllowance:
		s.loop.rateScript(nameOfScript(e, args, p), false)
		return scriptPlan{allowance: 2*steps + usualAllowance, holds: true}
	case !rated && s.script.probes < maxProbes:
		return scriptPlan{allowance: probeAllowance, holds: true, probed: nameOfScript(e, args, p)}
	}
	return scriptPlan{allowance: usualAllowance, holds: rated && !quick}
}

// scriptPlan is the result of planScript.
type scriptPlan struct {
	allowance int64
	holds     bool
	probed    scriptName // zero unless the call decides whether the script is quick
}

func nameOfScript(e *Entry, args [][]byte, p *script.Program) scriptName {
	if e.Row.ByFunction() {
		return scriptName{true, string(args[1])}
	}
	return scriptName{false, hashOf(p)}
}

// noteBatchedScript records that the session's latest call is a script, sent with the given command name.
func (s *session) noteBatchedScript(e *Entry, commandName []byte, plan scriptPlan) {
	x := &s.script
	x.seq, x.commandCount, x.kills = s.issued-1, s.commandCount, s.host.Running.killRequests(e.Row.ByFunction()).Load()
	x.commandName, x.probed, x.stepsToWrite = append(x.commandName[:0], commandName...), plan.probed, 0
	if plan.holds {
		s.holdUntil = s.issued
	}
	if plan.probed.name != "" {
		x.probes++
	}
}

// addScriptToBatch is addReadToBatch for a read-only script. typed is the command as the client sent it.
func (s *session) addScriptToBatch(ls *loopShard, slot int, e *Entry, typed [][]byte, p *script.Program, row *command.Command, args [][]byte) bool {
	plan := s.planScript(e, typed, p)
	if !s.addReadToBatch(ls, slot, e, row, command.WithScriptAllowance(args, plan.allowance)) {
		return false
	}
	s.noteBatchedScript(e, typed[0], plan)
	return true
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
	if b.args == nil {
		b.args = b.commands.AllArgs()
	}
	args := resp.CloneArgs(command.Unlogged(b.args[i]))
	name := scriptName{row.ByFunction(), string(args[1])}
	if !name.function && !strings.HasPrefix(string(args[0]), "EVALSHA") {
		name.name = script.Hash(args[1])
	}
	b.loop.rateScript(name, false)
	if s.closed || s.script.seq != n.seq || s.commandCount > s.script.commandCount+1 {
		b.loop.host.Errors.count("TRYAGAIN")
		return false
	}
	if b.loop.host.Running.killRequests(name.function).Load() != s.script.kills {
		(&refusedCall{pending: *n}).fail(DenialText("ERR " + errKilled.Error() + " script: " + name.name))
		return true
	}
	if args[0] = []byte(string(s.script.commandName)); row.BySHA() {
		args[1] = []byte(name.name)
	}
	b.loop.stats[n.entry.ID].Calls--
	s.commandCount--
	s.client.skipNext = n.silent && !s.client.replyOff
	s.script.resumesNext = true
	s.requeue(args)
	s.completeCall(n.seq, n.slot, resp.Reply{})
	return true
}
