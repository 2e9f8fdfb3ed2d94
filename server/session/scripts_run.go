package session

import (
	"errors"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// A script takes one of three ways:
//
//	the loop    what reads only: the EVAL_RO family, scripts that promise it (no-writes), and those that have not changed anything so
//	            far. The latter go to the log as soon as they come to a change.
//	a worker    what turns out to take longer, or to need the disk: over all keys as of one moment, while others are served. SCRIPT
//	            KILL ends it. This way, too, ends at a change. Scripts that are still not done after a million steps begin anew in places
//	            of their own, so that they leave the other workers to reads.
//	the log     all others (write).

// script has a script run.
func (s *session) script(e *Entry, args [][]byte) bool {
	row := e.Row
	p := s.program(row, args)
	if p != nil && p.Flags&script.NoWrites != 0 || row.ByFunction() && s.isReadOnlyScript(row, args) {
		row = command.ReadingScript(row)
	}
	if !row.IsRead() && (s.unfinished() > 0 || p == nil || !p.Reads()) {
		return s.writeScript(e, args, p)
	}
	ls, slot, why := s.route(row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	logged, asLogged := s.scripted(ls, row, s.host.Table.logged(e, args), p, 0)
	if s.unfinished() > 0 {
		return s.ride(ls, slot, e, logged, asLogged)
	}
	if ls.shard.Leads() || !s.mayReadStale() {
		if ready, done := s.ready(ls, slot, e); !ready {
			return done
		}
	}
	s.loop.beginRead(ls)
	s.loop.scripts.reads = s.scriptReads
	w, outcome, err := s.tryRead(ls, logged, asLogged)
	s.loop.scripts.reads = nil
	if err != nil {
		return s.failRead(e, err)
	}
	switch outcome {
	case engine.Cold:
		if s.awaitCold(ls, e.Row, args) {
			return false
		}
		s.loop.stats[e.ID].Calls++
		s.detachScript(ls, e, args, p, logged, asLogged)
		return true
	case engine.NotOwned:
		return s.awaitSlot(e, ls.shard, ls.reader.Refusal())
	case engine.Changes:
		p.Ran(true)
		return s.writeScript(e, args, p)
	case engine.Due: // what the log has applied goes by the entries' clock
		switch {
		case row.IsRead() && (s.client.NoTouch || s.up != nil || !ls.shard.Leads()): // it cannot ride, and has nothing to wait for
			s.loop.stats[e.ID].Calls++
			s.detachScript(ls, e, args, p, logged, asLogged)
			return true
		case row.IsRead():
			return s.ride(ls, slot, e, logged, asLogged)
		}
		return s.writeScript(e, args, p)
	}
	s.loop.stats[e.ID].Calls++
	took := s.loop.lap()
	s.recordDuration(e, args, took)
	s.countKeys(s.db, e, args, took, w.Len())
	s.loop.countLookups(ls.reader.Lookups())
	s.host.publishMisses(ls.reader.Missed())
	s.noteScript(w.TakeDenied())
	s.served(e, w)
	return true
}

// isReadOnlyScript returns whether a command runs a script or function that is declared read-only.
func (s *session) isReadOnlyScript(row *command.Command, args [][]byte) bool {
	switch {
	case row.Flags&command.RunsScript == 0:
		return false
	case row.ByFunction():
		ls, _, why := s.route(command.ReadingScript(row), args)
		return why == nil && ls.shard.Engine.FunctionReads(args[1])
	}
	p := s.program(row, args)
	return p != nil && p.Flags&script.NoWrites != 0
}

// program is the script that a command runs, which is known from now on; nil: it is not known, or a function.
func (s *session) program(row *command.Command, args [][]byte) *script.Program {
	switch {
	case row.BySHA():
		return s.host.Scripts.Program(args[1])
	case row.HasSource():
		p := script.ProgramOf(args[1])
		if p.Wrong == "" {
			s.host.Scripts.Load(p)
		}
		return p
	}
	return nil
}

// detachScript has a worker run p, a script, or a function, that may wait for the disk or take long. typed is the command as its client has
// it.
func (s *session) detachScript(ls *loopShard, e *Entry, typed [][]byte, p *script.Program, row *command.Command, args [][]byte) {
	s.loop.endRead()
	typed, args = resp.CloneArgs(typed), resp.CloneArgs(args)
	db, sh, imports := s.db, ls.shard, s.imports()
	running := s.host.Running.begin(s.host, sh, e.Row, typed)
	s.running = running
	var changes bool
	var err error
	var took time.Duration
	w, resp3, host := new(resp.Writer), s.resp3, s.host
	v, reads := host.Config.Load(), s.scriptReads
	s.workLong(running, func(goesOn func() error, memoryShare int64) (needsMemory bool) {
		w.Reset()
		*w = resp.Writer{RESP3: resp3, Spool: host.Spool, Calls: &scriptCalls{host: host, reads: reads, viewTime: node.Monotonic()}}
		if !sh.Use() {
			err = errClosing
			return false
		}
		defer sh.Unuse()
		args := command.WithScriptBudget(args, v.ScriptMaxSteps, v.ScriptMemory()/memoryShare)
		begun := node.Monotonic()
		changes, err = sh.Engine.DetachedScript(row, db, args, keyspace.Moment(sh.Group.Now(), imports), sh.Node.Random(), goesOn, w)
		took = node.Monotonic() - begun
		if sh.Ctx.Err() != nil {
			err = errClosing
		}
		return command.ExceededScriptMemory(w.Buf)
	}, func() {
		s.running = nil
		var refusal engine.Refusal
		switch {
		case errors.Is(err, errClosing): // another shard, or another node, has taken its place
			s.loop.stats[e.ID].Calls--
			s.takeAgain(typed)
		case changes:
			p.Ran(true)
			s.loop.stats[e.ID].Calls--
			if !s.writeScript(e, typed, p) {
				s.takeAgain(typed)
			}
		case errors.As(err, &refusal):
			s.loop.stats[e.ID].Calls--
			if !s.awaitSlot(e, sh, refusal) {
				s.takeAgain(typed)
			}
		case err != nil:
			s.reject(e, s.host.readFailure(e.Name, err))
		default:
			s.recordDuration(e, typed, took)
			s.countKeys(db, e, typed, took, w.Len())
			s.loop.addLookups(w)
			s.noteScript(w.TakeDenied())
			s.served(e, w)
		}
	})
}

// shortScript is how often a script asks whether to go on before it counts as long: each time it has taken ten thousand steps.
const shortScript = 100

// workLong runs a script on a worker. A script that turns out to be long or large is restarted in a smaller pool of workers, where it gets
// a larger share of script-max-memory. So concurrent scripts together hold a small multiple of that limit.
func (s *session) workLong(running *RunningScript, run func(goesOn func() error, memoryShare int64) (needsMemory bool), finish func()) {
	w, workers := s.block(forWork, nil), s.host.Workers
	done := func() {
		s.host.Running.finish(running)
		s.loop.transport.Post(func() { w.answer(finish) })
	}
	workers.Run(func() {
		asked := 0
		needsMemory := run(func() error {
			if asked++; asked > shortScript {
				return script.ErrElsewhere
			}
			return running.interrupted()
		}, workerPlaces)
		if asked <= shortScript && !needsMemory {
			done()
			return
		}
		workers.runAt(workers.scripts, nil, func() {
			if !run(running.interrupted, scriptPlaces) {
				done()
				return
			}
			workers.runAt(workers.largeScript, nil, func() {
				run(running.interrupted, 1)
				done()
			})
		})
	})
}
