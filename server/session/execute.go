package session

import (
	"strings"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// execute runs one command, e in the table, or puts it on its way. It returns false if it has to wait and be given again.
func (s *session) execute(e *Entry, args [][]byte) bool {
	s.loop.keys.forget()
	e, args, done := s.admit(e, args)
	if e == nil {
		return done
	}
	return s.dispatch(e, args)
}

// dispatch has an admitted command run where it belongs: by the leader, by several shards, or here.
func (s *session) dispatch(e *Entry, args [][]byte) bool {
	row := e.Row
	if s.tracks != nil {
		s.note(e, args)
	}
	if s.multi == nil && e.AtLeader() && !s.readsHere(e, args) {
		forward, wait := s.forwarded()
		if wait {
			return false
		}
		if forward {
			return s.forward(e, args)
		}
	}
	if e.special && s.inCluster() {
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
	return s.runHere(e, args)
}

// runHere passes a command to the part that runs commands of its kind.
func (s *session) runHere(e *Entry, args [][]byte) bool {
	row := e.Row
	switch {
	case e.Own != nil && e.Own.Publishes:
		return s.publishes(e, args)
	case e.Own != nil && e.Own.take != nil:
		return e.Own.take(s, e, args)
	case e.Own != nil && e.Own.KeysOf != nil:
		return s.serveAtKeys(e, args)
	case e.Own != nil:
		return s.serve(e, args)
	case row.Flags&command.RunsScript != 0:
		return s.script(e, args)
	case s.imports(): // nothing waits for an importer's command: what it blocked for, it had
	case row.Waits(args):
		if row.Tried {
			return s.awaitLock(e, args)
		}
		return s.awaitKeys(e, args)
	case row.Flags&command.Blocking != 0:
		if wanted, waits := command.WantsEntries(row, args); waits {
			return s.awaitEntries(e, args, len(wanted.Keys))
		}
	}
	switch {
	case row.Tried && s.unfinished() == 0:
		return s.try(e, args)
	case row.Fills:
		if done, ok := s.giveUpBuild(e, args); ok {
			return done
		}
		return s.write(e, args)
	case row.Flags&command.Write != 0:
		return s.write(e, args)
	}
	if row.Builds && s.unfinished() > 0 { // it has to know what those have done
		return false
	}
	ls, slot, why := s.route(row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	return s.read(ls, slot, e, args)
}

// reject answers a command that is not run.
func (s *session) reject(e *Entry, msg string) bool {
	s.rejected = true
	if e != nil {
		s.loop.stats[e.ID].Rejected++
	}
	if s.multi != nil {
		s.multi.broken = true
	}
	if e != nil && e.Row.Name == execName {
		msg = "EXECABORT Transaction discarded because of: " + strings.TrimPrefix(msg, "ERR ")
		s.discard()
	}
	w := s.writer()
	w.Error(msg)
	s.host.Errors.count(w.ErrorCode())
	s.finish(w)
	return true
}

// deny answers a command that cannot be run here. The node of a forwarded client is told if another one leads, and asks there.
func (s *session) deny(e *Entry, why error) bool {
	if s.origin != nil && why == NoLeader {
		return s.refuse()
	}
	return s.reject(e, why.Error())
}

// serve runs one of the server's own commands.
func (s *session) serve(e *Entry, args [][]byte) bool {
	if s.unfinished() > 0 && !e.Own.Anytime {
		return false
	}
	s.loop.endRead()
	s.loop.stats[e.ID].Calls++
	w := s.writer()
	s.begun = node.Monotonic()
	e.Own.Run(Client{s}, args, w)
	if s.waits.kind != nil { // the reply comes later
		return true
	}
	s.recordDuration(e, args, node.Monotonic()-s.begun)
	s.served(e, w)
	s.deliverDelayed()
	if s.client.replySkip {
		s.client.replySkip, s.client.skipNext = false, true
	}
	return true
}

// served counts what became of a command that is done and sends its reply.
func (s *session) served(e *Entry, w *resp.Writer) {
	s.host.endReply(w)
	s.loop.countCalls(w.Calls)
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
	s.finish(w)
}

// write puts a write into the open batch of its shard.
func (s *session) write(e *Entry, args [][]byte) bool { return s.writeScript(e, args, nil) }

// writeScript is write for a command that runs p, a script, if it runs any.
func (s *session) writeScript(e *Entry, args [][]byte, p *script.Program) bool {
	ls, slot, why := s.route(e.Row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	if r, lacks := ls.lacks(slot); lacks {
		return s.awaitSlot(e, ls.shard, r)
	}
	if why := s.refusesWrite(ls.shard, e.Row); why != "" {
		return s.reject(e, why)
	}
	row, args := e.Row, s.host.Table.logged(e, args)
	leased := false
	if row.Fills {
		row, args, leased = row.Leased(args)
	}
	if row.Flags&command.RunsScript != 0 {
		row, args = s.scripted(ls, row, args, p, s.briefly(ls, row, p))
	}
	size := inEntry(args)
	if size > node.MostEntry {
		return s.reject(e, tooLarge)
	}
	if s.host.eventsLag() {
		s.loop.endRead()
		s.block(forSubscribers, nil)
		return false
	}
	s.loop.endRead() // batch may propose, and what is proposed must be able to run
	grows := ls.growth(row, s.db, args, p)
	if !ls.takesGrowth(grows) {
		ls.seal()
		return s.stall(ls)
	}
	b := ls.batch(size)
	if b == nil {
		return s.stall(ls)
	}
	b.add(engine.Call{Row: row, DB: s.db, Importer: s.imports()}, args, leased)
	s.expect(b, slot, e)
	if grows > 0 || row.Grows == command.GrowsByScript {
		b.grow(grows, row, p)
	}
	b.serve(row, s.db, args)
	return true
}

func (s *session) expect(b *batch, slot int, e *Entry) {
	s.loop.stats[e.ID].Calls++
	b.pending = append(b.pending, pendingReply{session: s, number: s.issued, slot: slot, entry: e, resp3: s.resp3, silent: s.silent(), reads: s.scriptReads})
	s.client.skipNext = false
	s.issued++
}

// stall makes the session wait until a batch has room.
func (s *session) stall(ls *loopShard) bool {
	ls.stalled = append(ls.stalled, s.block(forRoom, nil))
	return false
}
