package session

import (
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/multi"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// A follower answers a linearizable read on the same path as a leader, once its Raft group admits the read (read_confirm.go).
// The request has onFollower set for that attempt. Wherever a leader would need the log, or would hide an expired key, the
// follower calls leaveToLeader instead.

// followerState orders a session's reads on followers after its other commands.
type followerState struct {
	// needsNewProof is set if the session has issued a call, waited or selected another shard since its last read on a
	// follower. Earlier proofs and lease checks may then precede its own write, or one that it has seen in another shard.
	needsNewProof bool
	// onlyReads is set if the session has issued no call since it last searched its input for a write (read_ahead.go).
	onlyReads bool
	// inputForwarded is set if a command of the latest input has gone to a leader.
	inputForwarded bool
	// lastWrite is the value of finished once the latest forwarded write has its reply.
	lastWrite uint64
}

// followerTakes reports whether the follower sh tries to answer a request as a linearizable read. Package readplan has the rules.
func (s *session) followerTakes(r *request, sh *node.Shard) bool {
	offer := s.offerOf(r, sh)
	if !offer.IsEligible() {
		return false
	}
	offer.Commands = s.commandKinds(r)
	checks := offer.Checks()
	if checks&readplan.Refuse != 0 {
		return false
	}
	ls := s.loop.shardState(sh)
	switch {
	case checks&readplan.Unchanged != 0 && !s.expectsNoChange(r, ls):
		return false
	case checks&readplan.NoLaterWrite != 0 && s.joinsLaterWrite(r, ls):
		return false
	case checks&readplan.Admitted != 0:
		arrived := reads.JustArrived
		return sh.Group.AdmitRead(&arrived, &ls.evidence, &reads.Keys{}) != reads.Refused
	}
	return true
}

// offerOf describes a request that has arrived at the follower sh, except for its commands.
func (s *session) offerOf(r *request, sh *node.Shard) (o readplan.Offer) {
	switch {
	case r.importer, !s.host.Config.Load().Cluster.FollowerReads:
		return o
	case s.forwards():
		o.Client = readplan.Forwarded
	case s.inCluster() && s.readOnly:
		o.Client = readplan.ClusterReadOnly
	default:
		return o
	}
	if r.mayWrite() {
		o.Facts |= readplan.MayWrite
	}
	if s.multi != nil && !r.isExec() {
		o.Facts |= readplan.Queued
	}
	if s.watches.local != nil || s.watches.lost || s.upstreams.watch() {
		o.Facts |= readplan.Watching
	}
	if !s.host.Node.Health().DiskIsHealthy() && !sh.Engine.Keys().AllWarm() {
		o.Facts |= readplan.SlowDisk
	}
	if s.unfinished() > 0 {
		o.Facts |= readplan.HasCalls
		if s.inputForwarded || s.replies.Finished() < s.lastWrite || s.localCalls() > 0 {
			o.Facts |= readplan.HasRecentCall
		}
	}
	return o
}

// commandKinds classifies a request's command, or those of its transaction.
func (s *session) commandKinds(r *request) (kinds readplan.Commands) {
	if !r.isExec() {
		return s.commandKind(r.entry, r.args)
	}
	if s.multi.ServerSteps != multi.NoServerSteps || s.multi.Flags&command.LongRead != 0 {
		return readplan.LongTransaction
	}
	if s.multi.Flags&command.Blocking != 0 {
		kinds |= readplan.BlockingTransaction
	}
	for _, q := range s.multi.Commands {
		kinds |= s.commandKind(q.Entry, q.Args)
	}
	return kinds
}

func (s *session) commandKind(e *Entry, args [][]byte) readplan.Commands {
	var needsLeader bool
	switch desc := e.Descriptor; {
	case e.Own != nil:
		needsLeader = true
	case desc.Flags&command.RunsScript != 0:
		return s.scriptKind(desc, args)
	case desc.Flags&command.Write != 0:
		needsLeader = desc.MayBlock(args)
	default:
		needsLeader = !desc.RunsOnFollower(args)
	}
	if needsLeader {
		return readplan.NeedsLeader
	}
	return 0
}

// scriptKind classifies a script. It records the use of one that the leader has, and will not see this time.
func (s *session) scriptKind(desc *command.Command, args [][]byte) readplan.Commands {
	if desc.ByFunction() || s.inCluster() {
		return 0
	}
	scripts, p := &s.host.Scripts, s.program(desc, args)
	if p == nil || scripts.Peek(p.Hash).Era <= scripts.Era() {
		return readplan.NewScript
	}
	if desc.HasSource() {
		scripts.NoteLocalRun(p.Hash)
	}
	return 0
}

// noteSelect records a switch between two databases. The session's proofs remain valid if those are in the same shard.
func (x *followerState) noteSelect(rt *node.Routing, from, to int) {
	sameShard := from == to || rt.IsWhole(to) && rt.IsWhole(from) && rt.OwnerIn(to, 0).Shard == rt.OwnerIn(from, 0).Shard
	x.needsNewProof = x.needsNewProof || !sameShard
}

// noteForwarded records that the last of the issued calls goes to a leader.
func (x *followerState) noteForwarded(issued uint64, writes bool) {
	if x.inputForwarded = true; writes {
		x.lastWrite = issued
	}
}

// admitOnFollower is admitRead on a follower.
func (s *session) admitOnFollower(r *request, ls *loopShard) step {
	if s.needsNewProof {
		s.arrivedAt, s.needsNewProof = reads.JustArrived, false
	}
	s.loop.beginRead(ls) // the verdict must be about the state that the read sees
	keysMatter := ls.shard.Group.LeaseReads() || ls.evidence.HasPartial(s.arrivedAt)
	keys := reads.Keys{Cells: s.loop.keyCells[:0], All: r.needsWorker || !keysMatter}
	keys.Write = r.guess == changesNothing
	if r.isExec() {
		for _, q := range s.multi.Commands {
			ls.addReadKeys(&keys, q.Entry.Descriptor, s.db, q.Args)
		}
	} else {
		ls.addReadKeys(&keys, r.entry.Descriptor, s.db, r.args)
	}
	return s.obeyVerdict(r, ls, ls.shard.Group.AdmitRead(&s.arrivedAt, &ls.evidence, &keys))
}

// addReadKeys adds the keys on which the reply to a command depends.
func (ls *loopShard) addReadKeys(keys *reads.Keys, desc *command.Command, db int, args [][]byte) {
	if keys.All {
		return
	}
	positions, valid := ls.loop.keyIndexes.Lookup(desc, args)
	if keys.All = !valid || desc.Flags&command.RunsScript != 0; keys.All {
		return
	}
	e := ls.shard.Engine
	for _, i := range positions {
		keys.Cells = append(keys.Cells, engine.CellOf(args[i]))
		keys.All = keys.All || e.Keys().DependsOnOtherKeys(db, args[i])
	}
}

// NeedsAllReads reports whether this node holds or shows reads in a way that its followers would bypass.
func (d nodeSessions) NeedsAllReads() bool {
	h := d[0].host
	if x := h.HotKeys.Session(); x != nil {
		if _, running := x.Took(); running {
			return true
		}
	}
	return h.Node.Pause.HoldsAll() || h.monitors.Any() || h.events.Asked()&config.NotifyKeyMiss != 0
}
