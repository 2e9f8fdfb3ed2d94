package session

import (
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/panics"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// readResident carries out readplan.Loop.
func (s *session) readResident(r *request, ls *loopShard) step {
	p, desc, args := &r.plan, r.entry.Descriptor, r.args
	tries := false
	if p.Form.IsTried() {
		if s.multi != nil {
			s.engineForm(r, ls) // the gate checks its commands
		}
		// A script that has never written, or may not write now, is a read until its first write command.
		tries = ls.admitsTry(r) && (r.onFollower || r.program == nil || r.program.HasWritten())
		if !tries && (r.program == nil || r.onFollower) {
			p.Last = readplan.Changes
			return proceed
		}
	}
	if st := s.admitRead(r, ls); st != proceed {
		return st
	}
	if p.Form != readplan.Command {
		desc, args = s.engineForm(r, ls)
	}
	switch {
	case ls.lockedReader().Conflicts(desc, r.db, args):
		p.Last = readplan.Conflict
		return proceed
	case tries && ls.shard.Leases.MayBeVoidedBy(desc, args):
		p.Last = readplan.Changes
		return proceed
	}
	// On a follower, a script may not draw random numbers, because the leader would draw other ones.
	w, outcome, st := s.runResident(r, ls, desc, args, tries || r.onFollower && command.RunsScripts(desc, args))
	switch {
	case st != proceed:
		return st
	case outcome != engine.Answered:
		p.Last = outcomeOfRun(outcome)
		return proceed
	case p.Form == readplan.CacheFetch:
		if p.Last = ls.takeOffer(w); p.Last == readplan.None {
			return s.finishCacheFetch(r, ls, false)
		}
		return proceed
	case tries:
		if r.stream != nil && !r.keepsUnloggedReply(w.Output()) {
			p.Last = readplan.Changes
			return proceed
		}
		r.verdict = reads.Refused // it does not count as a read
		if isLimitRefusal(desc, r.args, w.Buf) {
			s.loop.refusals.record(r.db, r.args[1], s.loop.now())
		}
	case p.Form == readplan.Command:
		return s.respond(r, w, s.loop.lap())
	}
	return s.finishRead(r, w, s.loop.lap())
}

// runResident runs a read under the shard's lock. If tries is set, write commands run up to their first change. If it returns
// proceed, the outcome is not NotOwned, and w has the reply if the outcome is Answered.
func (s *session) runResident(r *request, ls *loopShard, desc *command.Command, args [][]byte, tries bool) (w *resp.Writer, outcome engine.Outcome, st step) {
	s.host.trace("loop")
	var c engine.Call
	r.setEngineCall(&c, desc, args)
	s.loop.scriptCalls.reads, s.loop.scriptCalls.probe = s.tracking.ScriptReads(), r.probe
	w = s.writer()
	var err error
	if tries {
		outcome, err = ls.try(&c, r.beginReply(w))
	} else if outcome, err = ls.read(&c, false, r.beginReply(w)); outcome == engine.Due && ls.skipsExpired(&r.plan, r.db) {
		outcome, err = ls.read(&c, true, r.beginReply(s.writer()))
	}
	if err == nil && outcome != engine.NotOwned {
		return w, outcome, proceed
	}
	s.loop.endRead()
	switch {
	case err == nil:
		return w, outcome, s.awaitSlot(r, ls.shard, ls.reader.Refusal())
	case errors.Is(err, panics.Err):
		return w, outcome, s.fail(r, panics.Reply)
	case keyspace.MayBeHollow(err):
		return w, outcome, s.fail(r, s.host.readFailure(r.entry.Name, err))
	}
	// Unless the cause is damage on disk, state that Apply produced is unreadable, which ends the process.
	s.host.Node.FailUnlessDamaged(fmt.Errorf("the data cannot be read: %w", err))
	return w, outcome, s.reject(r, "ERR the data cannot be read")
}

// tryRead runs a read on the loop if that needs no wait, and reports whether it did. Otherwise w may have part of a reply. Expired keys
// count as absent. It checks no leadership.
func (ls *loopShard) tryRead(c *engine.Call, w reply.Writer) bool {
	defer ls.loop.endRead()
	if ls.lockedReader().Conflicts(c.Descriptor, c.DB, c.Args) {
		return false
	}
	outcome, err := ls.read(c, true, w)
	return err == nil && outcome == engine.Answered
}

// read runs a read on the loop's reader. If past is set, expired keys count as absent.
func (ls *loopShard) read(c *engine.Call, past bool, w reply.Writer) (engine.Outcome, error) {
	ls.assertLocked()
	ls.reader.SetNoTouch(c.NoTouch)
	ls.reader.SetImporter(c.Importer)
	ls.reader.SetSeed(c.Seed)
	if past {
		return ls.reader.DoPast(c.Descriptor, c.DB, c.Args, w)
	}
	return ls.reader.Do(c.Descriptor, c.DB, c.Args, w)
}

// try is read for a write that may change nothing.
func (ls *loopShard) try(c *engine.Call, w reply.Writer) (engine.Outcome, error) {
	ls.assertLocked()
	ls.reader.SetNoTouch(c.NoTouch)
	ls.reader.SetImporter(c.Importer)
	ls.reader.SetSeed(c.Seed)
	return ls.reader.Try(c.Descriptor, c.DB, c.Args, w)
}

// readAtOnce runs a read that cannot wait, and reports whether w has its reply. p has the read's role and order.
func (ls *loopShard) readAtOnce(p readplan.Read, c *engine.Call, w reply.Writer) (answered bool) {
	if c.Descriptor.Builds {
		p.Form = readplan.CacheFetch
	}
	p.Traits = traitIf(readplan.Long, c.View == engine.ViewAlways || c.Descriptor.Flags&command.LongRead != 0)
	for readplan.Next(&p) == readplan.Loop {
		if ls.lockedReader().Conflicts(c.Descriptor, c.DB, c.Args) || c.Descriptor.Builds && ls.shard.Engine.Keys().InLongEntry() { // see takeOffer
			p.Last = readplan.Conflict
			continue
		}
		outcome, err := ls.read(c, false, w)
		if err == nil && outcome == engine.Answered {
			return true
		}
		p.Last = outcomeOfRun(outcome) // the other path reports an error
	}
	return false
}
