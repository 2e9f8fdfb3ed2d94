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

// A script runs in one of three places:
//
//	the loop   Read-only scripts: the EVAL_RO family, scripts with the no-writes flag, and scripts that have not written
//	           so far. The last kind restarts in the log when it attempts a write.
//	a worker   Scripts from the loop that take too long or need the disk. They read a point-in-time view while other
//	           clients are served, can be stopped by SCRIPT KILL, and also restart in the log on a write. After a
//	           million steps they restart in a separate pool, which leaves the ordinary workers to reads.
//	the log    All other scripts (writeScript). One that runs long before its first write moves to a worker
//	           (script_yield.go).

// runScript runs a script or function on the loop, on a worker or through the log. It returns false if the command must
// be retried later.
func (s *session) runScript(e *Entry, args [][]byte) bool {
	row := e.Row
	p := s.program(row, args)
	if !s.locateScript(row, args, p) {
		return false
	}
	if p != nil && p.Flags&script.NoWrites != 0 || row.ByFunction() && s.isReadOnlyScript(row, args) {
		row = command.ReadingScript(row)
	}
	resumes := s.script.resumesNext
	if resumes && s.unfinished() > 0 {
		return false
	}
	if !resumes && !row.IsRead() && (s.unfinished() > 0 || p == nil || !p.Reads()) {
		return s.writeScript(e, args, p)
	}
	ls, slot, why := s.route(row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	logged, asLogged := s.loggedScript(ls, row, s.host.Table.loggedArgs(e, args), p, 0)
	if s.unfinished() > 0 {
		return s.addScriptToBatch(ls, slot, e, args, p, logged, asLogged)
	}
	if ls.shard.Leads() || !s.mayReadStale() {
		if ready, done := s.checkLeaderRead(ls, slot, e); !ready {
			return done
		}
	}
	if resumes {
		s.script.resumesNext = false
		s.loop.stats[e.ID].Calls++
		s.runScriptOnWorker(ls, e, args, p, logged, asLogged)
		return true
	}
	s.loop.beginRead(ls)
	if s.awaitLongEntry(ls) { // a script may read any key
		return false
	}
	s.loop.scriptCalls.reads = s.scriptReads
	w, outcome, err := s.tryRead(ls, logged, asLogged)
	s.loop.scriptCalls.reads = nil
	if err != nil {
		return s.failRead(e, err)
	}
	switch outcome {
	case engine.Cold:
		if s.awaitCold(ls, e.Row, args) {
			return false
		}
		s.loop.stats[e.ID].Calls++
		s.runScriptOnWorker(ls, e, args, p, logged, asLogged)
		return true
	case engine.NotOwned:
		return s.awaitSlot(e, ls.shard, ls.reader.Refusal())
	case engine.Changes:
		p.Ran(true)
		return s.writeScript(e, args, p)
	case engine.Due: // in Apply, expiry follows the entry's timestamp
		switch {
		// it cannot join a batch, and has no calls to wait for
		case row.IsRead() && (s.client.NoTouch || s.upstream != nil || !ls.shard.Leads()):
			s.loop.stats[e.ID].Calls++
			s.runScriptOnWorker(ls, e, args, p, logged, asLogged)
			return true
		case row.IsRead():
			return s.addScriptToBatch(ls, slot, e, args, p, logged, asLogged)
		}
		return s.writeScript(e, args, p)
	}
	s.loop.stats[e.ID].Calls++
	took := s.loop.lap()
	s.recordDuration(e, args, took)
	s.countKeys(s.db, e, args, took, w.Len())
	s.loop.metrics.lookups[s.db].add(ls.reader.Lookups())
	s.host.publishMisses(ls.reader.Missed())
	s.recordScriptDenials(w.TakeDenied())
	s.finishCommand(e, w)
	return true
}

// isReadOnlyScript reports whether a command runs a script or function that is declared read-only.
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

// program returns the script that a command runs, and caches it if the command has valid source. It returns nil for an
// unknown hash and for a function.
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

// runScriptOnWorker blocks the session and runs the script p, or a function, on a worker. typed is the command as the
// client sent it, and row and args are its logged form. The command restarts in the log if it attempts a write.
func (s *session) runScriptOnWorker(ls *loopShard, e *Entry, typed [][]byte, p *script.Program, row *command.Command, args [][]byte) {
	s.loop.endRead()
	typed, args = resp.CloneArgs(typed), resp.CloneArgs(args)
	db, sh, imports := s.db, ls.shard, s.isImporter()
	running := s.host.Running.add(s.host, sh, e.Row, typed)
	s.runningScript = running
	var changes bool
	var err error
	var took time.Duration
	var checks int64
	w, resp3, host := new(resp.Writer), s.resp3, s.host
	v, reads := host.Config.Load(), s.scriptReads
	s.runInScriptPools(running, func(checkInterrupt func() error, memoryShare int64) (needsMemory bool) {
		w.Reset()
		*w = resp.Writer{RESP3: resp3, Spool: host.Spool, Calls: &scriptCalls{host: host, reads: reads, viewTime: node.Monotonic()}}
		if !sh.Use() {
			err = errClosing
			return false
		}
		defer sh.Unuse()
		args := command.WithScriptBudget(args, v.ScriptMaxSteps, v.ScriptMemory()/memoryShare)
		begun := node.Monotonic()
		checks = 0
		countCheck := func() error {
			checks++
			return checkInterrupt()
		}
		changes, err = sh.Engine.DetachedScript(row, db, args, keyspace.Moment(sh.Group.Now(), imports), sh.Node.Random(), countCheck, w)
		if sh.FailsOver(err) {
			err = errClosing
		}
		took = node.Monotonic() - begun
		if sh.Ctx.Err() != nil {
			err = errClosing
		}
		return command.ExceededScriptMemory(w.Buf)
	}, func() {
		s.runningScript = nil
		var refusal engine.Refusal
		switch {
		case errors.Is(err, errClosing): // another shard or node serves the keys now
			s.loop.stats[e.ID].Calls--
			s.requeue(typed)
		case changes:
			if p != nil {
				p.Ran(true)
			}
			s.script.stepsToWrite = checks * stepsPerCheck
			s.commandCount-- // the command is counted when it starts again
			s.loop.stats[e.ID].Calls--
			if s.writeScript(e, typed, p) {
				s.commandCount++
			} else {
				s.requeue(typed)
			}
		case errors.As(err, &refusal):
			s.loop.stats[e.ID].Calls--
			if !s.awaitSlot(e, sh, refusal) {
				s.requeue(typed)
			}
		case err != nil:
			s.reject(e, s.host.readFailure(e.Name, err))
		default:
			s.recordDuration(e, typed, took)
			s.countKeys(db, e, typed, took, w.Len())
			s.loop.recordLookups(db, w)
			s.recordScriptDenials(w.TakeDenied())
			s.finishCommand(e, w)
		}
	})
}

const (
	// stepsPerCheck is the number of steps between two interruption checks of a script.
	stepsPerCheck = 10_000
	// maxShortScriptChecks is the number of interruption checks after which a script counts as long.
	maxShortScriptChecks = 100
)

// runInScriptPools blocks the session, calls run on a worker, and then calls finish on the loop. A script that turns
// out to be long or to need more memory restarts in a smaller pool, where it gets a larger share (1/memoryShare) of
// script-max-memory. Concurrent scripts together therefore use a small multiple of that limit.
func (s *session) runInScriptPools(running *RunningScript, run func(checkInterrupt func() error, memoryShare int64) (needsMemory bool), finish func()) {
	w, workers := s.block(forWork, nil), s.host.Workers
	done := func() {
		s.host.Running.remove(running)
		s.loop.transport.Post(func() { w.answer(finish) })
	}
	workers.Run(func() {
		asked := 0
		needsMemory := run(func() error {
			if asked++; asked > maxShortScriptChecks {
				return script.ErrElsewhere
			}
			return running.interrupted()
		}, maxWorkers)
		if asked <= maxShortScriptChecks && !needsMemory {
			done()
			return
		}
		workers.runInPool(workers.longScripts, nil, func() {
			if !run(running.interrupted, maxLongScripts) {
				done()
				return
			}
			workers.runInPool(workers.largeScript, nil, func() {
				run(running.interrupted, 1)
				done()
			})
		})
	})
}
