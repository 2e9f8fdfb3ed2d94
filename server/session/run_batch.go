package session

import "github.com/larder-db/larder/engine/command"

// write proposes a command, a script or a transaction.
func (s *session) write(r *request, ls *loopShard) step {
	s.loop.endRead()
	r.guess = needsLog // also after a wait
	if s.multi != nil {
		r.exec = s.newExecution(r, s.watches.local)
		w := r.exec.asWrite(&r.call)
		return s.propose(r, ls, &w)
	}
	e := r.entry
	w := write{call: &r.call, desc: e.Descriptor, args: s.host.Table.loggedArgs(e, r.args), program: r.program}
	if e.takesTicket {
		ticket, st := s.ticketToLog(r, ls)
		if st != proceed {
			return st
		}
		w.desc, w.args = command.WithTicket(w.desc, w.args, ticket)
	}
	if w.desc.Fills {
		w.desc, w.args, w.fills = w.desc.Leased(w.args)
	}
	if w.desc.Flags&command.RunsScript == 0 {
		return s.propose(r, ls, &w)
	}
	if s.messagesMayOvertake(r, ls.shard) {
		return retry
	}
	plan := s.script.pace.Plan(&s.loop.scriptRatings, r.scriptName(), r.stepsToWrite)
	options := ls.hashOptions(w.desc, r.program) | command.AllowanceOption(plan.Allowance)
	w.desc, w.args = s.loggedScript(ls, r.db, w.desc, w.args, r.program, options)
	defer s.noteBatchedScript(r, plan)
	return s.propose(r, ls, &w)
}

// propose passes a request's write through the gate, and adds it to the shard's open batch, or to its lane if it has watched keys.
func (s *session) propose(r *request, ls *loopShard, w *write) step {
	p, b, st := s.admitWrite(r, ls, w)
	switch {
	case st != proceed:
		return st
	case b == nil:
		w.exec.permit = p
		ls.enqueueInLane(w.exec)
		return inFlight
	}
	s.issue(r)
	if ls.wantedTexts != nil && w.size < maxBatchBytes {
		b.addWantedTexts()
	}
	if w.blocking != nil {
		w.blocking.holdUnlessCertain(b, w.call)
	}
	b.addWrite(&p, w)
	b.addRides(w.desc, r.db, w.args)
	return inFlight
}
