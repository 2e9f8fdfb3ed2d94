package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// On a node of Redis Cluster, a script that declares no keys may use any slot that the node serves. If this node serves
// several shards, such a script is first probed for the slot that it uses (command.Probe), and then routed like a command
// on that slot. A probe reads no data, so it need not wait for the client's earlier commands.

// loopProbeBudget applies to a probe on the loop. One that exceeds it runs again on a worker.
var loopProbeBudget = script.Budget{Steps: 20_000, Bytes: 1 << 20}

// scriptRoute is the result of probing a script.
type scriptRoute struct {
	found bool
	slot  int
	final bool // the command is being retried, and needs no further probe
}

// locateScript sets the request's program and, if necessary, probes it for its route. It returns false if the request must be
// retried.
func (s *session) locateScript(r *request) bool {
	if r.program == nil {
		r.program = s.program(r.entry.Descriptor, r.args)
	}
	if r.scriptRoute.final {
		return true
	}
	probe := s.newProbe(r.entry.Descriptor, r.args, r.program)
	if probe == nil {
		return true
	}
	slot, exhausted := probe.FirstSlot(loopProbeBudget)
	if !exhausted {
		r.scriptRoute = scriptRoute{slot >= 0, slot, true}
		return true
	}
	if s.unfinished() > 0 {
		return false
	}
	probe.Args = resp.CloneArgs(probe.Args)
	v, workers, w := s.host.Config.Load(), s.host.Workers, s.block(forWork, nil)
	budget := script.Budget{Steps: int(min(v.ScriptSteps(), readplan.UsualAllowance)), Bytes: int(v.ScriptMemory() / int64(workers.LongScripts.Size()))}
	workers.LongScripts.Go(nil, func() {
		slot, _ := probe.FirstSlot(budget)
		s.loop.transport.Post(func() { w.answer(func() { r.scriptRoute = scriptRoute{slot >= 0, slot, true} }) })
	})
	return false
}

// newProbe returns the probe for a script, or nil if its route is clear without one.
func (s *session) newProbe(desc *command.Command, args [][]byte, p *script.Program) *command.Probe {
	if !s.inCluster() || len(args) < 3 || string(args[2]) != "0" || len(s.host.Node.Local()) < 2 {
		return nil
	}
	r := s.host.Node.Routing.Load()
	ls := s.loop.servingShard(r, noSlot, s.readOnly)
	if ls == nil || r.Sole != nil || !s.readOnly && !s.host.servesOtherShards(ls.shard) {
		return nil
	}
	probe := &command.Probe{Program: p, Args: args[3:], Limits: s.identity.ScriptLimits(), Now: s.host.Node.Now().UnixMilli()}
	if desc.ByFunction() {
		probe.Program, probe.Function = command.FunctionLibrary(ls.shard.Engine.Keys().Libraries(), args[1]), string(args[1])
	}
	if probe.Program == nil || probe.Program.Wrong != "" {
		return nil
	}
	probe.Audience = audienceOf(s.host.Messages, ls.shard, desc, args, p)
	return probe
}

// servesOtherShards reports whether a client sees the keys of further shards on this node beside those of sh.
func (h *Host) servesOtherShards(sh *node.Shard) bool {
	for _, other := range h.Node.Local() {
		if other != sh && (other.Leads() || !sh.Leads()) {
			return true
		}
	}
	return false
}
