package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// loggedScript rewrites a script command into its form in the log: with the source in place of the hash, and with this
// node's options and subscribers, the user's limits and the resource budget. p is nil for a function and for an unknown script, for
// which the engine reports the error. db is the selected database, and options has those of hashOptions and the allowance, or is 0.
func (s *session) loggedScript(ls *loopShard, db int, desc *command.Command, args [][]byte, p *script.Program, options command.ScriptOptions) (*command.Command, [][]byte) {
	if desc.Do == nil || len(args) < 3 {
		return desc, args
	}
	o := options | ls.shard.ScriptOptionsIn(db)
	o = withHeadroom(o|ls.shard.DrainOption(db, o), s.identity.IsWorker())
	if s.inCluster() {
		o |= command.InCluster
		if s.host.servesOtherShards(ls.shard) {
			o |= command.SeveralShards
		}
	} else if !s.host.Node.Routing.Load().IsWhole(db) {
		o |= command.SeveralShards
	}
	v := s.host.Config.Load()
	if v.ScriptMaxSteps == 0 {
		o |= command.FinishesWrites
	}
	loggedDescriptor, logged := command.LoggedScriptWithBudget(desc, args, p, o, s.identity.ScriptLimits(), v.ScriptSteps(), v.ScriptMemory())
	command.SetAudience(logged, audienceOf(s.host.Messages, ls.shard, desc, args, p))
	return loggedDescriptor, logged
}

// hashOptions returns how an EVALSHA is logged: ByHash if the shard's replicated state already holds the script, Keeps
// if the entry should store it there, and otherwise 0. If the state drops the script first, the client gets NOSCRIPT. Other
// calls cannot accept that, and are left to abbreviate.
func (ls *loopShard) hashOptions(desc *command.Command, p *script.Program) command.ScriptOptions {
	switch {
	case !desc.BySHA() || p == nil || !command.MayKeep(p):
		return 0
	case ls.shard.Engine.KeepsScript(p.Hash):
		return command.ByHash
	}
	return command.Keeps
}

// abbreviate returns the arguments of a write for its entry, in which hashes replace the long constants of scripts.
func (ls *loopShard) abbreviate(w *write) ([][]byte, command.Abbreviations) {
	if w.desc.Flags&command.RunsScript == 0 && w.desc != command.Exec() {
		return w.args, nil
	}
	a := command.Abbreviator{Keys: ls.shard.Engine.Keys(), Now: process.Uptime()}
	return a.Abbreviate(w.desc, w.args)
}
