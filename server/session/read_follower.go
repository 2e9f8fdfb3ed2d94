package session

import (
	"slices"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/reads"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/multi"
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

// followerMayAnswer reports whether the follower sh should try to answer a request as a linearizable read.
func (s *session) followerMayAnswer(r *request, sh *node.Shard) bool {
	switch {
	case !s.forwards() && !(s.inCluster() && s.readOnly), r.importer, !s.host.Config.Load().Cluster.FollowerReads:
		return false
	case s.watches.local != nil, s.watches.lost, s.upstreams.watch():
		return false
	case !s.host.Node.Internal().Health().DiskIsHealthy() && s.forwards() && !sh.Engine.Keys().AllWarm():
		return false // Apply holds the shard's lock while it loads a key, so the loop would wait for the disk
	}
	isTried := r.mayWrite()
	switch {
	case isTried && (!s.forwards() || s.inCluster() || s.multi != nil && !r.isExec()):
		return false
	case !r.isExec():
		if !s.runsOnFollower(r.entry, r.args) {
			return false
		}
	case s.multi.ServerSteps != multi.NoServerSteps, s.multi.Flags&command.LongRead != 0, !isTried && s.multi.Flags&command.Blocking != 0,
		slices.ContainsFunc(s.multi.Commands, func(q queuedCommand) bool { return !s.runsOnFollower(q.Entry, q.Args) }):
		return false
	}
	switch ls := s.loop.shardState(sh); {
	case isTried:
		return s.expectsNoChange(r, ls) && !s.joinsLaterWrite(r, ls)
	case !s.forwards():
		return true
	case s.unfinished() == 0:
		return !s.joinsLaterWrite(r, ls)
	}
	// The read would have to wait for the unfinished calls, so following them to the leader is faster. A busy connection
	// must return to this node at some point, however, so new input waits for forwarded reads.
	arrived := reads.JustArrived
	return !s.inputForwarded && s.replies.Finished() >= s.lastWrite && s.localCalls() == 0 &&
		sh.Group.AdmitRead(&arrived, &s.loop.shardState(sh).evidence, &reads.Keys{}) != reads.Refused
}

// runsOnFollower reports whether a follower can answer a command, or try it if it is a write. A script first runs once at the
// leader, whose cache the clients of other nodes rely on.
func (s *session) runsOnFollower(e *Entry, args [][]byte) bool {
	switch row := e.Row; {
	case e.Own != nil:
		return false
	case row.Flags&(command.RunsScript|command.Write) == 0:
		return row.RunsOnFollower(args)
	case row.Flags&command.RunsScript == 0:
		return !row.MayBlock(args)
	case row.ByFunction() || s.inCluster():
		return true
	}
	scripts, p := &s.host.Scripts, s.program(e.Row, args)
	if p == nil || scripts.Peek(p.Hash).Era <= scripts.Era() {
		return false
	}
	if e.Row.HasSource() {
		scripts.NoteLocalRun(p.Hash)
	}
	return true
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
			ls.addReadKeys(&keys, q.Entry.Row, s.db, q.Args)
		}
	} else {
		ls.addReadKeys(&keys, r.entry.Row, s.db, r.args)
	}
	return s.obeyVerdict(r, ls, ls.shard.Group.AdmitRead(&s.arrivedAt, &ls.evidence, &keys))
}

// addReadKeys adds the keys on which the reply to a command depends.
func (ls *loopShard) addReadKeys(keys *reads.Keys, row *command.Command, db int, args [][]byte) {
	if keys.All {
		return
	}
	positions, valid := ls.loop.keyIndexes.Lookup(row, args)
	if keys.All = !valid || row.Flags&command.RunsScript != 0; keys.All {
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
