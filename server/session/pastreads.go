package session

import (
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
)

// A replica answers the reads of a READONLY connection from the data that it has. For a command with keys, route finds the replica of
// their shard. This file has the others: transactions of reads, which client libraries send to learn a key's value and its time to live at
// one moment, and commands that name no key.

// mayReadStale reports whether a replica may answer the session's reads.
func (s *session) mayReadStale() bool { return s.readOnly || s.readsLocally() }

// readsLocally reports whether read-replica-local-reads applies to the session. Reads after WATCH go to the leader, or EXEC could act on a value
// that was stale before the WATCH.
func (s *session) readsLocally() bool {
	return s.host.Node.ServesLocalReads() && s.origin == nil && !s.up.watches()
}

// execsLocally reports whether read-replica-local-reads applies to the session's transaction.
func (s *session) execsLocally() bool {
	return !s.multi.server && s.readsLocally() && s.mayReadReplica()
}

// execOnStandby runs a transaction of reads on a standby cluster. It cannot go through a batch, whose clock is that of the source's last entry.
func (s *session) execOnStandby(ls *loopShard, e *Entry) bool {
	if s.unfinished() > 0 {
		return false
	}
	if ls.shard.Leads() || !s.mayReadReplica() {
		if ready, done := s.ready(ls, s.multi.slot, e); !ready {
			return done
		}
	}
	return s.execAtReplica(ls, e)
}

// mayReadReplica returns whether a replica may run the session's transaction.
func (s *session) mayReadReplica() bool {
	return s.mayReadStale() && s.watcher == nil && s.multi.flags&command.Write == 0
}

// execAtReplica runs the transaction on a replica, at once where its keys are in memory, and otherwise on a worker.
func (s *session) execAtReplica(ls *loopShard, e *Entry) bool {
	if s.unfinished() > 0 {
		return false
	}
	long := s.multi.flags&command.LongRead != 0
	watcher := s.watcher
	s.watcher = nil // the transaction needs no guard for the log: finishRead checks the watched keys
	x := s.newExecution(e)
	s.discard()
	s.watcher = watcher
	s.loop.stats[e.ID].Calls++
	s.client.skipNext = false
	if !long {
		s.loop.beginRead(ls)
		ls.reader.SetNoTouch(s.client.NoTouch)
		ls.reader.SetImporter(s.imports())
		w := s.writer()
		outcome, err := ls.reader.DoPast(command.Exec(), s.db, x.args, x.begin(w))
		if err != nil {
			return s.failRead(e, err)
		}
		if outcome == engine.Answered {
			x.finishRead()
			return true
		}
	}
	s.loop.endRead()
	sh, db, imports := ls.shard, s.db, s.imports()
	w := s.host.newWriter(s.resp3)
	var err error
	s.workInto(w, func() {
		if !sh.Use() {
			err = errClosing
			return
		}
		defer sh.Unuse()
		now, out := keyspace.Moment(sh.Group.Now(), imports), x.begin(w)
		if long {
			_, err = sh.Engine.DetachedScript(command.Exec(), db, x.args, now, sh.Node.Random(), nil, out)
		} else {
			err = sh.Engine.DetachedPast(command.Exec(), db, x.args, now, sh.Node.Random(), out)
		}
	}, func() {
		var refusal engine.Refusal
		switch {
		case err == nil:
			x.finishRead()
			return
		case errors.Is(err, errClosing):
			err = s.servedElsewhere(x.slot)
		case errors.As(err, &refusal):
			err = TryAgain
		default:
			err = DenialText(s.host.readFailure(e.Name, err))
		}
		s.unwatch()
		w := s.writer()
		w.Error(err.Error())
		s.served(e, w)
	})
	return true
}

// finishRead ends a transaction of reads. Watched keys are checked after the reads, so that no change before or during them is missed.
func (x *execution) finishRead() {
	s := x.session
	if s.watcher != nil {
		s.loop.endRead()
		touched := s.watcher.Spoilt(true)
		s.unwatch()
		if touched {
			w := s.writer()
			w.NullArray()
			s.served(x.entry, w)
			return
		}
	}
	x.readAll()
}

// readAll takes the replies of the data commands, which are all written. The session sends them next, with those of the server's commands.
func (x *execution) readAll() {
	x.out.finish()
	x.replyLost = !x.session.host.endReply(x.out.Writer)
	x.reply = x.out.Output().Slice(x.out.start, x.out.Len()).Clone()
	x.out.Reset()
	for i := range x.steps {
		if step := &x.steps[i]; step.data {
			step.count(x.session)
		}
	}
	x.session.runningExec = x
}

// askMaster answers what names no key at a node that leads nothing, unless the connection may see the past.
const askMaster = "CLUSTERDOWN this node is a replica, whose data may be old: ask a master, or send READONLY first"

// choose decides which shards the command is about: those that this node leads or, where it is a replica, those of its master. why says
// that it cannot be run; empty: it can.
func (f *fanned) choose(readOnly bool) (why string) {
	if len(f.routing.Led()) > 0 {
		return ""
	}
	m := f.host.Topology.Map()
	own, leads := m.Own()
	switch reads := f.row.IsRead(); {
	case own == nil: // as a master without slots
		f.empty = true
	case leads:
		return NoLeader.Error()
	case reads && readOnly:
		for i := range m.Shards {
			if sh := f.host.Node.Shard(m.Shards[i].ID); sh != nil && m.Shards[i].Leader == own.Leader {
				f.past = append(f.past, sh)
			}
		}
		if f.past == nil { // they are being opened or closed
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

// shards are those that the command is about now.
func (f *fanned) shards() []*node.Shard {
	if f.past != nil {
		return f.past
	}
	return f.routing.Led()
}
