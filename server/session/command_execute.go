package session

import (
	"strings"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// runCommand is the entry point for one command: it wraps execute with auditing, MONITOR and the per-client count. It
// returns false if the command must be retried later.
func (s *session) runCommand(e *Entry, args [][]byte) (done bool) {
	if s.host.audit != nil && e != nil && s.origin == nil {
		done = s.runAudited(e, args)
	} else {
		done = s.runMonitored(e, args)
	}
	if done {
		s.commandCount++
		s.coldRounds, s.writeChecked, s.awaitedEntry, s.scriptRoute.final = 0, false, false, false
	}
	return done
}

// execute admits and dispatches one command. e is its table entry, or nil if the name is unknown. It returns false if
// the command must be retried later.
func (s *session) execute(e *Entry, args [][]byte) bool {
	s.loop.keyIndexes.invalidate()
	e, args, done := s.admit(e, args)
	if e == nil {
		return done
	}
	return s.dispatch(e, args)
}

// dispatch sends an admitted command to where it runs: the leader, all local shards, or runLocally. It returns false if
// the command must be retried later.
func (s *session) dispatch(e *Entry, args [][]byte) bool {
	row := e.Row
	if s.tracking != nil {
		s.trackCommand(e, args)
	}
	if s.multi == nil && e.AtLeader() && !s.readsFromLocalReplica(e, args) {
		forward, wait := s.decideForwarding()
		if wait {
			return false
		}
		if forward {
			return s.forward(e, args)
		}
	}
	if e.differsInCluster && s.inCluster() {
		if e.fanOut != nil {
			return s.fanOut(e, args)
		}
		if _, _, why := s.route(row, args); why == nil {
			if denied := command.DeniedInCluster(row, args); denied != "" {
				return s.reject(e, denied)
			}
		}
	}
	if slot, why := s.routeChannels(e, args); why != nil {
		return s.redirect(e, slot, why)
	}
	return s.runLocally(e, args)
}

// runLocally runs a command on this node, choosing the path by its kind: server command, script, blocking command,
// write or read. It returns false if the command must be retried later.
func (s *session) runLocally(e *Entry, args [][]byte) bool {
	row := e.Row
	switch {
	case e.Own != nil && e.Own.Publishes:
		return s.runPublish(e, args)
	case e.Own != nil && e.Own.handle != nil:
		return e.Own.handle(s, e, args)
	case e.Own != nil && e.Own.KeysOf != nil:
		return s.runKeyedServerCommand(e, args)
	case e.Own != nil:
		return s.runServerCommand(e, args)
	case row.Flags&command.RunsScript != 0:
		return s.runScript(e, args)
	case s.isImporter(): // an importer's commands never block: they already succeeded on the source
	case row.Waits(args):
		if row.Tried {
			return s.awaitLock(e, args)
		}
		return s.awaitKeys(e, args)
	case row.Flags&command.Blocking != 0:
		if wanted, waits := command.WantsEntries(row, args); waits {
			return s.awaitStreamEntries(e, args, len(wanted.Keys))
		}
	}
	switch {
	case row.Tried && s.unfinished() == 0:
		return s.tryAsRead(e, args)
	case row.Fills:
		if done, ok := s.tryReleaseLease(e, args); ok {
			return done
		}
		return s.write(e, args)
	case row.Flags&command.Write != 0:
		return s.write(e, args)
	}
	if row.Builds && s.unfinished() > 0 { // CACHE.FETCH must see the effects of earlier calls
		return false
	}
	ls, slot, why := s.route(row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	return s.read(ls, slot, e, args)
}

// reject replies with the error msg to a command that is not run, and marks an open transaction as failed. e may be
// nil. It always returns true.
func (s *session) reject(e *Entry, msg string) bool {
	s.rejected = true
	if e != nil {
		s.loop.stats[e.ID].Rejected++
	}
	if s.multi != nil {
		s.multi.failed = true
	}
	if e != nil && e.Row.Name == execName {
		msg = "EXECABORT Transaction discarded because of: " + strings.TrimPrefix(msg, "ERR ")
		s.discardTransaction()
	}
	w := s.writer()
	w.Error(msg)
	s.host.Errors.count(w.ErrorCode())
	s.sendReply(w)
	return true
}

// deny rejects a command that cannot run on this node. If the client is forwarded and this node is not the leader, it
// replies NOTLEADER instead, so that the forwarding node retries at the leader. It always returns true.
func (s *session) deny(e *Entry, why error) bool {
	if s.origin != nil && why == NoLeader {
		return s.refuseForwarded()
	}
	return s.reject(e, why.Error())
}

// runServerCommand runs a server command on the loop. It returns false if the command must wait for unfinished calls.
func (s *session) runServerCommand(e *Entry, args [][]byte) bool {
	if s.unfinished() > 0 && !e.Own.Anytime {
		return false
	}
	s.loop.endRead()
	s.loop.stats[e.ID].Calls++
	w := s.writer()
	s.commandStart = node.Monotonic()
	e.Own.Run(Client{s}, args, w)
	if s.waits.kind != nil { // the handler replies later
		return true
	}
	s.recordDuration(e, args, node.Monotonic()-s.commandStart)
	s.finishCommand(e, w)
	s.deliverDelayed()
	if s.client.replySkip {
		s.client.replySkip, s.client.skipNext = false, true
	}
	return true
}

// finishCommand counts the errors and script calls of a completed command and sends the reply in w.
func (s *session) finishCommand(e *Entry, w *resp.Writer) {
	s.host.endReply(w)
	s.loop.mergeScriptCalls(w.Calls)
	if w.Errors() > 0 {
		s.loop.stats[e.ID].Failed++
		s.host.Errors.count(w.ErrorCode())
	}
	if e.Own != nil && e.Own.Confirms {
		s.client.skipNext = false
		s.queueReply(w.Output())
		s.checkOutput()
		return
	}
	s.sendReply(w)
}

// write adds a write to the open batch of its shard, or replies with an error if the write is misrouted, refused or too
// large. It returns false if the command must be retried later.
func (s *session) write(e *Entry, args [][]byte) bool { return s.writeScript(e, args, nil) }

// writeScript is write for a command that may run a script. p is the compiled script, or nil.
func (s *session) writeScript(e *Entry, args [][]byte, p *script.Program) bool {
	ls, slot, why := s.route(e.Row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	if r, lacks := ls.lacksSlot(slot); lacks {
		return s.awaitSlot(e, ls.shard, r)
	}
	if why := s.callRefusal(ls.shard, e.Row, args); why != "" && !s.admitsRenewal(ls, e.Row, args) {
		return s.reject(e, why)
	}
	if s.mustCheckWrite(ls, e, args) {
		return s.checkWrite(ls, e, args)
	}
	name := args[0]
	row, args := e.Row, s.host.Table.loggedArgs(e, args)
	var plan scriptPlan
	leased := false
	if row.Fills {
		row, args, leased = row.Leased(args)
	}
	if row.Flags&command.RunsScript != 0 {
		plan = s.planScript(e, args, p)
		row, args = s.loggedScript(ls, row, args, p, s.hashOptions(ls, row, p))
		args = command.WithScriptAllowance(args, plan.allowance)
	}
	size := entrySize(args)
	if size > node.MostEntry {
		return s.reject(e, tooLarge)
	}
	if s.host.eventsLag() {
		s.loop.endRead()
		s.block(forSubscribers, nil)
		return false
	}
	s.loop.endRead() // openBatch may propose, and Apply needs the lock
	grows := ls.estimateGrowth(row, s.db, args, p)
	if !ls.admitGrowth(grows) {
		ls.seal()
		return s.awaitBatchRoom(ls)
	}
	b := ls.openBatch(size)
	if b == nil {
		return s.awaitBatchRoom(ls)
	}
	b.addWrite(engine.Call{Row: row, DB: s.db, Importer: s.isImporter()}, args, leased)
	s.expectReply(b, slot, e)
	if plan.allowance > 0 {
		s.noteBatchedScript(e, name, plan)
	}
	if grows > 0 || row.Grows == command.GrowsByScript {
		b.reserveGrowth(grows, row, p)
	}
	b.addRides(row, s.db, args)
	return true
}

// expectReply registers the session as the receiver of the reply to the call last added to b.
func (s *session) expectReply(b *batch, slot int, e *Entry) {
	s.loop.stats[e.ID].Calls++
	b.pending = append(b.pending, pendingReply{session: s, seq: s.issued, slot: slot, entry: e, resp3: s.resp3, silent: s.repliesSuppressed(), reads: s.scriptReads})
	s.client.skipNext = false
	s.issued++
}

// awaitBatchRoom blocks the session until a batch of the shard completes. It always returns false, so that the command
// is retried.
func (s *session) awaitBatchRoom(ls *loopShard) bool {
	ls.stalled = append(ls.stalled, s.block(forBatchRoom, nil))
	return false
}
