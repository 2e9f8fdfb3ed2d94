package session

import (
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/multi"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// execution is the state of a transaction from EXEC until its reply is complete.
type execution struct {
	session     *session
	entry       *Entry // the entry of EXEC
	queued      *transaction
	steps       []execStep
	logged      command.ExecEncoder // the data commands in their logged form
	watcher     *node.Watcher
	serverSteps multi.ServerSteps
	dataSteps   bool   // some steps are data commands, and this node runs them
	silent      bool   // the reply is suppressed by CLIENT REPLY
	forwarded   bool   // it has been encoded for the leader
	hasFills    bool   // it stores values under a cache lease
	monitorArgs []byte // the arguments of EXEC for MONITOR; nil without monitors

	firstMessageID, usedMessageIDs uint64 // see takeMessageIDs

	usesLane  bool // it was queued in a lane
	permit    permit
	attempts  int  // how often entries in flight have delayed it
	exclusive bool // it holds back all other writes

	out        partsWriter
	replyLost  bool       // the spool had no room for the data commands' replies
	reply      resp.Reply // the data commands' replies, while the full reply is assembled
	nextStep   int        // index of the next step for runServerSteps
	headerSent bool       // the array header of the reply has been sent
}

// execStep is one command of an execution.
type execStep struct {
	queuedCommand
	// it is a data command
	isData    bool
	db        int  // the selected database after this step
	forwarded bool // it is a server command that the leader answers
	resp3     bool // the protocol of its reply
	from, to  int  // offsets of the reply in execution.reply
	result    result
	sent      publication
}

// newExecution builds an execution from the session's open transaction, and encodes the data commands for the log. They run only if
// the keys of watcher, which may be nil, are unmodified.
func (s *session) newExecution(r *request, watcher *node.Watcher) *execution {
	m := s.multi
	x := executionPool.Get().(*execution)
	x.session, x.entry, x.queued, x.watcher = s, r.entry, m, watcher
	x.dataSteps, x.serverSteps, x.silent = m.HasData, m.ServerSteps, r.silent
	x.steps = slices.Grow(x.steps, len(m.Commands))[:len(m.Commands)]
	x.out.x = x
	var g command.Guard
	if x.watcher != nil {
		g = command.Guard{Term: x.watcher.Term, Deadline: x.watcher.Deadline}
	}
	x.logged.Begin(g, m.dataCommands())
	db, resp3 := s.db, s.resp3
	for i, q := range m.Commands {
		x.steps[i] = execStep{queuedCommand: q, isData: q.Entry.Own == nil, db: db, resp3: resp3}
		switch {
		case x.steps[i].isData:
			desc, args := q.Entry.Descriptor, s.host.Table.withOriginalName(q.Entry, q.Args)
			switch {
			case desc.Flags&command.RunsScript != 0:
				if q.Program == nil { // another node may have been the leader when it was queued
					q.Program = s.program(desc, q.Args)
				}
				if sh := s.home.shard; sh != nil {
					_, args = s.loggedScript(s.loop.shardState(sh), db, desc, s.host.Table.loggedArgs(q.Entry, q.Args), q.Program, 0)
				}
			case q.Entry.namesDatabases:
				args = desc.Logged(args)
			case desc.Fills:
				leased := false
				_, args, leased = desc.Leased(args)
				x.hasFills = x.hasFills || leased
			}
			x.logged.Add(db, args)
		case q.Entry.Descriptor.Has(command.SelectsDatabase):
			db = s.host.selectedAfter(db, &q, s.duties)
			x.steps[i].db = db
		case q.Entry.Descriptor.Name == "HELLO" && len(q.Args) == 2 && len(q.Args[1]) == 1 && (q.Args[1][0] == '2' || q.Args[1][0] == '3'):
			resp3 = q.Args[1][0] == '3'
		}
	}
	return x
}

// execCommand implements EXEC.
func execCommand(s *session, r *request) step {
	m := s.multi
	switch {
	case m == nil:
		return s.fail(r, "ERR EXEC without MULTI")
	case m.Failed:
		return s.fail(r, "EXECABORT Transaction discarded because of previous errors.")
	case m.EntrySize() > node.MaxEntry: // new permissions have made its scripts larger
		return s.fail(r, tooLarge)
	}
	if m.NeedsLeader || s.inCluster() || s.upstreams.watch() {
		if st := s.route(r); st != proceed {
			return st
		}
	}
	if s.watches.lost {
		return s.abortExec(r)
	}
	if m.Publishes && r.stream != nil && s.watches.local != nil && !s.inCluster() {
		m.HasData = true // it cannot be sent again, so only the log can settle it
	}
	var ls *loopShard
	if m.HasData {
		ls, r.slot = s.loop.shardState(s.home.shard), s.home.slot
	}
	if m.HasData && s.inCluster() { // otherwise route has checked both
		if s.watches.local != nil && s.watches.local.Shard != ls.shard {
			return s.redirect(r, crossSlot)
		}
		if refusal, lacks := ls.lacksSlot(r.db, r.slot); lacks {
			return s.awaitSlot(r, ls.shard, refusal)
		}
	}
	if s.unfinished() > 0 && (m.ServerSteps == multi.BlockingSteps || s.watches.local != nil) {
		return retry
	}
	if m.HasData && s.messagesMayOvertake(r, ls.shard) {
		return retry
	}
	if m.Publishes && s.host.Messages.IsFull() {
		return s.obey(r, verdict{wait: forSubscribers})
	}
	if s.watches.local != nil && !m.HasData && s.awaitReleased(s.watches.local.Shard) == retry { // it passes no lane
		return retry
	}
	switch {
	case s.watches.isSpoilt(!m.HasData):
		return s.abortExec(r)
	case !m.HasData:
		return s.execWithoutData(r)
	case m.Flags&command.Write == 0:
		return s.closeIssuedExec(r, s.read(r, ls, readplan.Transaction))
	case s.expectsNoChange(r, ls):
		return s.closeIssuedExec(r, s.read(r, ls, readplan.TriedWrite))
	}
	return s.closeIssuedExec(r, s.write(r, ls))
}

// execWithoutData runs a transaction that has at most server commands.
func (s *session) execWithoutData(r *request) step {
	r.exec = s.newExecution(r, nil)
	s.discardTransaction()
	if s.unfinished() > 0 && r.exec.serverSteps == multi.PublishingSteps {
		return s.holdPublish(r)
	}
	w := s.writer()
	r.beginReply(w).Array(0) // the server commands replace the reply
	s.respond(r, w, untimed)
	s.listener.Hear()
	return finished
}

// closeIssuedExec is called with the result of an attempt at EXEC. If the transaction has joined a batch or a lane, the session
// leaves MULTI, and waits if the transaction must run alone.
func (s *session) closeIssuedExec(r *request, st step) step {
	x := r.exec
	if x == nil || x.forwarded || !x.usesLane && r.delivery != inSequence {
		return st
	}
	s.closeQueue()
	if x.usesLane || x.serverSteps == multi.BlockingSteps {
		s.block(forWork, nil)
	}
	return inFlight
}

// hasWrites reports whether the transaction has a command that may change data.
func (x *execution) hasWrites() bool {
	for i := range x.steps {
		if q := &x.steps[i]; q.isData && q.Entry.Descriptor.Flags&command.Write != 0 {
			return true
		}
	}
	return false
}

// hasLocalSteps reports whether the client's node has commands of a forwarded transaction to run.
func (x *execution) hasLocalSteps() bool {
	return x.serverSteps == multi.BlockingSteps || slices.ContainsFunc(x.steps, func(q execStep) bool { return !q.isData && !q.forwarded })
}

// asWrite returns the transaction as the write of the call c.
func (x *execution) asWrite(c *call) write {
	return write{call: c, desc: command.Exec(), args: x.logged.Args(), fills: x.hasFills}
}

// abortExec discards the transaction and sends the null reply, because a watched key was modified.
func (s *session) abortExec(r *request) step {
	s.discardTransaction()
	w := s.writer()
	w.NullArray()
	r.exec = nil
	return s.respond(r, w, untimed)
}
