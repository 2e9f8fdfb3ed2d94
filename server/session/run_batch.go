package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/session/internal/batchreads"
)

// write proposes a command or a script.
func (s *session) write(r *request, ls *loopShard) step {
	s.loop.endRead()
	r.guess = needsLog // also after a wait
	e := r.entry
	w := write{call: &r.call, row: e.Row, args: s.host.Table.loggedArgs(e, r.args), program: r.program}
	if r.ticket != nil {
		w.row, w.args = command.WithTicket(w.row, w.args, r.ticket.Ticket)
	}
	if w.row.Fills {
		w.row, w.args, w.fills = w.row.Leased(w.args)
	}
	if w.row.Flags&command.RunsScript == 0 {
		return s.propose(r, ls, &w)
	}
	if s.messagesMayOvertake(r, ls.shard) {
		return retry
	}
	plan := s.script.pace.Plan(&s.loop.scriptRatings, r.scriptName(), r.stepsToWrite)
	options := ls.hashOptions(w.row, r.program) | command.AllowanceOption(plan.Allowance)
	w.row, w.args = s.loggedScript(ls, r.db, w.row, w.args, r.program, options)
	defer s.noteBatchedScript(r, plan)
	return s.propose(r, ls, &w)
}

// propose passes a request's write through the gate, and adds it to the shard's open batch.
func (s *session) propose(r *request, ls *loopShard, w *write) step {
	p, st := s.admitWrite(r, ls, w)
	if st != proceed {
		return st
	}
	b := ls.openBatch(w.size)
	if b == nil {
		p.release()
		return s.awaitBatchRoom(ls)
	}
	s.issue(r)
	if ls.wantedTexts != nil && w.size < maxBatchBytes {
		b.addWantedTexts()
	}
	b.addWrite(&p, w)
	b.addRides(w.row, r.db, w.args)
	return inFlight
}

// addReadToBatch adds a script or a transaction to the shard's open batch as a read, without judging its work. The read is not
// logged.
func (s *session) addReadToBatch(r *request, ls *loopShard, row *command.Command, args [][]byte) step {
	s.loop.endRead() // openBatch may propose, and Apply needs the lock
	held, st := s.takeReadShare(ls, args)
	if st != proceed {
		return st
	}
	b := ls.openBatch(0)
	if b == nil {
		ls.returnShare(held)
		return s.awaitBatchRoom(ls)
	}
	b.heldWork += held
	b.addRead(s.issue(r), row, args, batchreads.Ticket{}, nil)
	return inFlight
}

// awaitBatchRoom blocks the session until a batch of the shard completes.
func (s *session) awaitBatchRoom(ls *loopShard) step {
	ls.stalled = append(ls.stalled, s.block(forBatchRoom, nil))
	return retry
}
