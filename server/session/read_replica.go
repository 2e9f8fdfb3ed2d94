package session

import (
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// A replica answers the reads of a READONLY connection from its own, possibly stale, data. For a command with keys,
// route finds the replica. This file handles the other cases: commands without keys, and read-only transactions, which
// client libraries use to get a key's value and TTL atomically.

// mayReadStale reports whether a replica may answer the session's reads. A node with damage leaves them to the
// leaders.
func (s *session) mayReadStale() bool { return s.mayReadStaleIn(s.home.shard) }

// mayReadStaleIn is mayReadStale for one of several shards, or for nil if there is one.
func (s *session) mayReadStaleIn(sh *node.Shard) bool {
	return (s.readOnly || s.readsLocally(sh)) && !s.host.Node.HasDamage()
}

// readsLocally reports whether read-replica-local-reads applies to the session. Reads after WATCH go to the leader, or EXEC could act on a value
// that was stale before the WATCH. sh is as for mayReadStaleIn.
func (s *session) readsLocally(sh *node.Shard) bool {
	serves := s.host.Node.ServesLocalReads() || sh != nil && sh.Internal().ServesLocalReads()
	return serves && s.origin == nil && !s.upstreams.watch()
}

// execsLocally reports whether read-replica-local-reads applies to the session's transaction.
func (s *session) execsLocally() bool {
	return !s.multi.hasServer && s.readsLocally(nil) && s.mayExecOnReplica()
}

// mayExecOnReplica reports whether a replica may run the session's transaction.
func (s *session) mayExecOnReplica() bool {
	return s.mayReadStale() && s.watcher == nil && s.multi.flags&command.Write == 0
}

// execOutsideLog runs a read-only transaction on a replica or a standby: on the loop if its keys are in memory and it has no
// long reads, and otherwise on a worker. A standby's batch would have the timestamp of the source's last entry.
func (s *session) execOutsideLog(r *request, ls *loopShard) step {
	if s.unfinished() > 0 {
		return retry
	}
	if ls.shard.Leads() || !s.mayExecOnReplica() {
		if st := s.confirmLeader(r, ls); st != proceed {
			return st
		}
	}
	r.exec = s.newExecution(r, nil) // finishReadTransaction checks the watched keys
	long := s.multi.flags&command.LongRead != 0
	if !long && !ls.shard.Engine.Keys().InLongEntry() { // the loop must not wait for the entry
		s.loop.beginRead(ls)
		if w, outcome, st := s.readOnLoop(r, ls, command.Exec(), r.exec.args); st != proceed {
			return st
		} else if outcome == engine.Answered {
			return s.finishReadTransaction(r, w, s.loop.lap())
		}
	}
	return s.startWorkerRead(s.newWorkerRead(r, ls, command.Exec(), r.exec.args, engine.ReadOptions{Past: true, Whole: long}))
}

// finishReadTransaction finishes a transaction that ran outside the log, or aborts it if a watched key was modified. The keys
// are checked after the reads, so that no change before or during them is missed.
func (s *session) finishReadTransaction(r *request, w *resp.Writer, took time.Duration) step {
	s.loop.endRead()
	if s.watcher != nil && s.watcher.Spoilt(true) {
		return s.abortExec(r)
	}
	s.discardTransaction()
	return s.respond(r, w, took)
}

// askMaster is the error for a read without keys on a node that leads no shard, unless the connection is READONLY.
const askMaster = "CLUSTERDOWN this node is a replica and its data may be stale: connect to a master, or send READONLY first"

// selectShards decides which shards the command covers: those that this node leads or, on a replica, those of its
// master. It returns an error text if the command cannot run, or "".
func (f *fanOutRun) selectShards(readOnly bool) (why string) {
	if len(f.routing.Led()) > 0 {
		return ""
	}
	m := f.host.Topology.Map()
	own, leads := m.Own()
	switch reads := f.row.IsRead(); {
	case own == nil: // behave like a master without slots
		f.empty = true
	case leads:
		return NoLeader.Error()
	case reads && readOnly:
		for i := range m.Shards {
			if sh := f.host.Node.Shard(m.Shards[i].ID); sh != nil && m.Shards[i].Leader == own.Leader {
				f.replicas = append(f.replicas, sh)
			}
		}
		if f.replicas == nil { // the shards are being opened or closed
			return NoLeader.Error()
		}
	case m.LeaderOf(own) == "":
		return NoLeader.Error()
	case reads:
		return askMaster
	default:
		return command.ReadOnlyReplica
	}
	return ""
}

// shards returns the shards that the command currently covers.
func (f *fanOutRun) shards() []*node.Shard {
	if f.replicas != nil {
		return f.replicas
	}
	return f.routing.Led()
}
