package session

import (
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// Package readplan decides the path of every read, and session.read carries its actions out. An executor either ends the attempt, or
// stores an outcome in the request's plan and returns proceed. An action that the gate holds back leaves the plan as it is, so the
// next attempt takes the same action.

// read runs a request of the given form outside the log if it can.
func (s *session) read(r *request, ls *loopShard, form readplan.Form) step {
	s.describeRead(r, ls, form)
	for {
		action := readplan.Next(&r.plan)
		var st step
		if action == readplan.Loop {
			st = s.readResident(r, ls)
		} else {
			st = s.takeAction(r, ls, action)
		}
		if st != proceed {
			return st
		}
	}
}

// describeRead sets the inputs of the planner that may change between attempts.
func (s *session) describeRead(r *request, ls *loopShard, form readplan.Form) {
	p, sh := &r.plan, ls.shard
	p.Form, p.Order, p.Traits = form, readplan.Alone, 0
	switch leads := !r.onFollower && (s.confirmedShard == ls || sh.Leads()); {
	case leads && sh.Engine.Keys().Following() == nil:
		p.Role = readplan.Leader
	case leads:
		p.Role = readplan.Standby
	case r.onFollower:
		p.Role = readplan.Follower
	case !form.IsTried() && s.mayReadStale(sh) && (s.multi == nil || s.watches.local == nil):
		p.Role = readplan.Stale
	default:
		p.Role = readplan.Deposed
	}
	switch {
	case s.unfinished() > 0 && (form != readplan.Command || s.localCalls() > 0): // a command does not depend on calls on other shards
		p.Order = readplan.BehindCalls
	case p.Role == readplan.Leader && (s.confirmedShard != ls || r.stream != nil) && s.joinsLaterWrite(r, ls):
		p.Order = readplan.BeforeWrite
	}
	if s.viewReads.Len() > 0 {
		p.Traits = readplan.BehindViews
	}
	switch form {
	case readplan.Command:
		desc := r.entry.Descriptor
		triesLoop := desc.Has(command.GivesUpIfLong) && p.Role == readplan.Leader && sh.Engine.Keys().AllWarm()
		p.Traits |= traitIf(readplan.Long, desc.Flags&command.LongRead != 0 && !triesLoop)
	case readplan.Script, readplan.TriedScript:
		p.Traits |= traitIf(readplan.Long, r.yielded) | traitIf(readplan.AllWarm, sh.Engine.Keys().AllWarm())
	case readplan.Transaction:
		p.Traits |= traitIf(readplan.Long, s.multi.Flags&command.LongRead != 0) | traitIf(readplan.Watched, s.watches.local != nil) |
			traitIf(readplan.Publishes, s.multi.Publishes && ls.logsMessages())
	}
}

func traitIf(t readplan.Traits, holds bool) readplan.Traits {
	if holds {
		return t
	}
	return 0
}

// takeAction carries out any action but Loop.
func (s *session) takeAction(r *request, ls *loopShard, action readplan.Action) step {
	p := &r.plan
	switch action { // these continue under the lock of the run that has led to them
	case readplan.Lease, readplan.Reply:
		p.Last = readplan.None // the next attempt would not have the reply
		return s.finishCacheFetch(r, ls, action == readplan.Lease)
	case readplan.Queue:
		if !ls.lockBetweenEntries() {
			return s.awaitLongEntry(r, ls)
		}
		return s.readResident(r, ls)
	case readplan.AwaitEntry:
		p.Restart(action)
		return s.awaitLongEntry(r, ls)
	case readplan.Fetch:
		return s.fetchColdKeys(r, ls)
	}
	s.loop.endRead()
	switch action {
	case readplan.View:
		return s.readOverView(r, ls)
	case readplan.Batch, readplan.ForceBatch, readplan.Expire:
		return s.readInBatch(r, ls, action)
	case readplan.Load:
		return s.loadAndRetry(r, ls.shard, ls.firstKeyLoader(r), func() { r.plan.Restart(readplan.Load) })
	case readplan.AwaitCalls:
		p.Restart(action)
		return retry
	case readplan.Log:
		r.abandonTry()
		return s.write(r, ls)
	case readplan.ToLeader:
		r.abandonTry()
		p.Restart(action)
		return s.leaveToLeader(r)
	}
	invariants.Check(action == readplan.Fail, "the planner has chosen an unknown action")
	s.cold.Refuse(s.replies.Issued())
	return s.fail(r, diskOverloaded)
}

// engineForm returns a read in the form in which the engine runs it.
func (s *session) engineForm(r *request, ls *loopShard) (*command.Command, [][]byte) {
	switch desc := r.entry.Descriptor; {
	case r.plan.Form == readplan.Command, r.plan.Form == readplan.CacheFetch:
		return desc, r.args
	case s.multi != nil:
		if r.exec == nil {
			r.exec = s.newExecution(r, nil) // finishRead checks the watched keys
		}
		return command.Exec(), r.exec.logged.Args()
	case r.plan.Form == readplan.TriedWrite:
		return desc, s.host.Table.loggedArgs(r.entry, r.args)
	default:
		if r.plan.Form == readplan.Script && !desc.IsRead() {
			desc = command.ReadingScript(desc)
		}
		return s.loggedScript(ls, r.db, desc, s.host.Table.loggedArgs(r.entry, r.args), r.program, 0)
	}
}

// skipsExpired reports whether a read that starts in db treats expired keys as absent instead of having them deleted. Beside the plan, the shard may
// demand that, as during an import.
func (ls *loopShard) skipsExpired(p *readplan.Read, db int) bool {
	claimed := ls.shard.Engine.Keys().Claimed()
	staysInDatabase := p.Form == readplan.Command || p.Form == readplan.CacheFetch
	mayReadClaimed := claimed.Has(db) || !staysInDatabase && !claimed.IsZero()
	return p.SkipsExpired() || p.Role == readplan.Leader && (mayReadClaimed || ls.shard.KeepsDue())
}

// outcomeOfRun returns the planner's term for a run of the engine that has not answered a read.
func outcomeOfRun(o engine.Outcome) readplan.Outcome {
	switch o {
	case engine.Due:
		return readplan.Due
	case engine.Changes:
		return readplan.Changes
	}
	return readplan.Cold
}

// finishRead sends the reply of a read that has run outside a batch. It aborts a transaction if a watched key was modified. The keys
// are checked after the reads, so that no change before or during them is missed.
func (s *session) finishRead(r *request, w *resp.Writer, took time.Duration) step {
	if r.presumed != nil {
		r.presumed.Record(false)
	}
	if r.exec != nil {
		s.loop.endRead()
		if s.watches.isSpoilt(true) {
			return s.abortExec(r)
		}
		s.discardTransaction()
	}
	return s.respond(r, w, took)
}
