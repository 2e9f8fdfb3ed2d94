package session

import (
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// A replica answers the reads of a READONLY connection from its own, possibly stale, data. That includes read-only transactions,
// which client libraries use to get a key's value and TTL atomically. read_follower.go has the linearizable reads.

// replicaMayAnswer reports whether a request runs in sh although another node leads that shard. The replica can still give the
// request up, with leaveToLeader.
func (s *session) replicaMayAnswer(r *request, sh *node.Shard) bool {
	switch e := r.entry; {
	case r.needsLeader || s.host.Node.HasDamage():
		return false
	case e.Own != nil && !r.isExec():
		return e.Own.Channels != nil && s.inCluster() && s.readOnly // nodes relay the messages
	case !s.mayReadStale(sh) || sh.Engine.AppliedIndex() == 0:
	case !r.isExec():
		return e.Row.IsRead() || s.isReadOnlyScript(e.Row, r.args)
	case s.mayExecOnReplica(sh) && (s.inCluster() || s.multi.ServerSteps == multi.NoServerSteps && s.readsLocally(sh)):
		return true
	}
	r.onFollower = s.followerMayAnswer(r, sh)
	return r.onFollower
}

// mayReadStale reports whether the session accepts stale data from sh. A node with damage leaves them to the leaders.
func (s *session) mayReadStale(sh *node.Shard) bool {
	return (s.readOnly && !s.host.Config.Load().Cluster.LinearizableReads || s.readsLocally(sh)) && !s.host.Node.HasDamage()
}

// readsLocally reports whether read-replica-local-reads applies to the session. Reads after WATCH go to the leader, or EXEC could act on a value
// that was stale before the WATCH.
func (s *session) readsLocally(sh *node.Shard) bool {
	return sh.Internal().ServesLocalReads() && s.forwards() && !s.upstreams.watch()
}

// mayExecOnReplica reports whether a replica may run the session's transaction.
func (s *session) mayExecOnReplica(sh *node.Shard) bool {
	return s.mayReadStale(sh) && s.watches.local == nil && s.multi.Flags&command.Write == 0
}

// execOutsideLog runs a read-only transaction on a replica or a standby: on the loop if its keys are in memory and it has no
// long reads, and otherwise on a worker. A standby's batch would have the timestamp of the source's last entry.
func (s *session) execOutsideLog(r *request, ls *loopShard) step {
	if s.unfinished() > 0 {
		return retry
	}
	admit := s.admitRead
	if s.watches.local != nil {
		admit = s.confirmLeader
	}
	if st := admit(r, ls); st != proceed {
		return st
	}
	r.exec = s.newExecution(r, nil) // finishReadTransaction checks the watched keys
	long := s.multi.Flags&command.LongRead != 0
	s.loop.beginRead(ls)
	meetsEntry := ls.shard.Engine.Keys().InLongEntry()
	if meetsEntry && r.onFollower {
		meetsEntry = ls.reader.Conflicts(command.Exec(), r.db, r.exec.logged.Args())
	}
	if !long && !meetsEntry { // the loop must not wait for the entry
		if w, outcome, st := s.readOnLoop(r, ls, command.Exec(), r.exec.logged.Args()); st != proceed {
			return st
		} else if outcome == engine.Answered {
			return s.finishRead(r, w, s.loop.lap())
		} else if r.onFollower && s.awaitCold(r, ls) {
			return retry
		}
	}
	if r.onFollower { // a worker would hide expired keys
		return s.leaveToLeader(r)
	}
	return s.readOnView(r, ls, command.Exec(), r.exec.logged.Args(), engine.ReadOptions{Past: true, Whole: long})
}

// skipsExpired reports whether a read treats expired keys as absent instead of having them deleted: if it may be stale, while the
// shard keeps them (as during an import), and after maxExpiryRounds.
func (r *request) skipsExpired(sh *node.Shard) bool {
	return !r.onFollower && (!sh.Leads() || sh.KeepsDue())
}
