package session

import (
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
)

// A replica answers the reads of a READONLY connection from its own, possibly stale, data. For a command with keys,
// route finds the replica. This file handles the other cases: commands without keys, and read-only transactions, which
// client libraries use to get a key's value and TTL atomically.

// mayReadStale reports whether a replica may answer the session's reads. A node with damage leaves them to the
// leaders.
func (s *session) mayReadStale() bool {
	return (s.readOnly || s.readsLocally()) && !s.host.Node.HasDamage()
}

// readsLocally reports whether read-replica-local-reads applies to the session. Reads after WATCH go to the leader, or EXEC could act on a value
// that was stale before the WATCH.
func (s *session) readsLocally() bool {
	return s.host.Node.ServesLocalReads() && s.origin == nil && !s.upstream.watches()
}

// execsLocally reports whether read-replica-local-reads applies to the session's transaction.
func (s *session) execsLocally() bool {
	return !s.multi.hasServer && s.readsLocally() && s.mayExecOnReplica()
}

// execOnStandby runs a read-only transaction on a standby cluster. It cannot use a batch, because a batch would have
// the timestamp of the source's last entry. It returns false if EXEC must be retried later.
func (s *session) execOnStandby(ls *loopShard, e *Entry) bool {
	if s.unfinished() > 0 {
		return false
	}
	if ls.shard.Leads() || !s.mayExecOnReplica() {
		if ready, done := s.checkLeaderRead(ls, s.multi.slot, e); !ready {
			return done
		}
	}
	return s.execAtReplica(ls, e)
}

// mayExecOnReplica reports whether a replica may run the session's transaction.
func (s *session) mayExecOnReplica() bool {
	return s.mayReadStale() && s.watcher == nil && s.multi.flags&command.Write == 0
}

// execAtReplica runs a read-only transaction outside the log: on the loop if its keys are in memory and it has no long
// reads, and otherwise on a worker. It returns false if EXEC must wait for unfinished calls.
func (s *session) execAtReplica(ls *loopShard, e *Entry) bool {
	if s.unfinished() > 0 {
		return false
	}
	long := s.multi.flags&command.LongRead != 0
	watcher := s.watcher
	s.watcher = nil // the transaction needs no guard for the log: finishRead checks the watched keys
	x := s.newExecution(e)
	s.discardTransaction()
	s.watcher = watcher
	s.loop.stats[e.ID].Calls++
	s.client.skipNext = false
	if !long && !ls.shard.Engine.Keys().InLongEntry() { // the loop must not wait for the entry
		s.loop.beginRead(ls)
		ls.reader.SetNoTouch(s.client.NoTouch)
		ls.reader.SetImporter(s.isImporter())
		w := s.writer()
		outcome, err := ls.reader.DoPast(command.Exec(), s.db, x.args, x.beginReply(w))
		if err != nil {
			return s.failRead(e, err)
		}
		if outcome == engine.Answered {
			x.finishRead()
			return true
		}
	}
	s.loop.endRead()
	sh, db, imports := ls.shard, s.db, s.isImporter()
	w := s.host.newWriter(s.resp3)
	var err error
	s.runOnWorkerInto(w, func() {
		if !sh.Use() {
			err = errClosing
			return
		}
		defer sh.Unuse()
		now, out := keyspace.Moment(sh.Group.Now(), imports), x.beginReply(w)
		if long {
			_, err = sh.Engine.DetachedScript(command.Exec(), db, x.args, now, sh.Node.Random(), nil, out)
		} else {
			err = sh.Engine.DetachedPast(command.Exec(), db, x.args, now, sh.Node.Random(), out)
		}
		if sh.FailsOver(err) {
			err = errClosing
		}
	}, func() {
		var refusal engine.Refusal
		switch {
		case err == nil:
			x.finishRead()
			return
		case errors.Is(err, errClosing):
			err = s.notLeaderError(x.slot)
		case errors.As(err, &refusal):
			err = TryAgain
		default:
			err = DenialText(s.host.readFailure(e.Name, err))
		}
		s.unwatch()
		w := s.writer()
		w.Error(err.Error())
		s.finishCommand(e, w)
	})
	return true
}

// finishRead completes a transaction that ran outside the log, or aborts it if a watched key was modified. The keys are
// checked after the reads, so that no change before or during them is missed.
func (x *execution) finishRead() {
	s := x.session
	if s.watcher != nil {
		s.loop.endRead()
		touched := s.watcher.Spoilt(true)
		s.unwatch()
		if touched {
			w := s.writer()
			w.NullArray()
			s.finishCommand(x.entry, w)
			return
		}
	}
	x.collectReplies()
}

// collectReplies takes the finished replies of the data commands and counts those commands. The session then sends
// them, interleaved with the replies of the server commands.
func (x *execution) collectReplies() {
	x.out.finishStep()
	x.replyLost = !x.session.host.endReply(x.out.Writer)
	x.reply = x.out.Output().Slice(x.out.start, x.out.Len()).Clone()
	x.out.Reset()
	for i := range x.steps {
		if step := &x.steps[i]; step.isData {
			step.recordStats(x.session)
		}
	}
	x.session.runningExec = x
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
