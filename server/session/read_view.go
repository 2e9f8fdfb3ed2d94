package session

import (
	"cmp"
	"errors"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/panics"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/readplan"
	"github.com/larder-db/larder/server/session/internal/viewread"
)

// A read on a worker (package viewread) has one of two origins:
//
//	a request   Its session is blocked, and the worker opens a view of the current state. The request may need another attempt.
//	a call      Apply has captured a view at its position in a batch. Later calls have run, so it ends with this result.

// viewRead implements viewread.Read. The job's goroutine owns it, and its call, until it posts the result to the loop.
type viewRead struct {
	*call
	job      viewread.Job
	shard    *node.Shard
	desc     *command.Command // with args, the read in the engine's form
	args     [][]byte
	captured *batchedRead       // nil for a request
	options  engine.ReadOptions // of a request
	resets   uint64             // Keyspace.Anew at the admission of a request; a repair or an abandoned script may undo entries
	running  *RunningScript     // nil unless it is a script

	out     *resp.Writer
	outcome engine.Outcome
	took    time.Duration
	paced   bool // it has run long enough to be scheduled
}

// readOverView carries out readplan.View.
func (s *session) readOverView(r *request, ls *loopShard) step {
	r.needsWorker = true
	if st := s.admitRead(r, ls); st != proceed {
		return st
	}
	p := &r.plan
	isLongTransaction := p.Form == readplan.Transaction && p.Traits&readplan.Long != 0
	o := engine.ReadOptions{Past: ls.skipsExpired(p, r.db), Whole: isLongTransaction, Strict: r.onFollower}
	if p.UsesLogClock() {
		o.Now, p.Tries.Expiries = ls.shard.Engine.Clock(), 0 // a further attempt would be too late for that clock
	}
	r.keepArgs()
	desc, args := s.engineForm(r, ls)
	if r.exec == nil && p.Form != readplan.Command {
		args = resp.CloneArgs(args)
	}
	v := &viewRead{call: &r.call, shard: ls.shard, desc: desc, args: args, options: o, resets: ls.shard.Engine.Keys().Anew()}
	v.job.Kind = v.kind(viewread.Long)
	if r.onFollower && v.job.Kind == viewread.Script { // the leader restarts long scripts, and can stop them
		v.job.Kind = viewread.ShortScript
	}
	r.reads = s.tracking.ScriptReads()
	w := s.block(forWork, nil)
	v.start(r.args, func(err error) { w.answer(func() { v.completeRequest(r, err) }) })
	return inFlight
}

// finishCaptured builds the reply to a captured read on workers, and then finishes the call.
func (s *session) finishCaptured(n *pendingReply, sh *node.Shard) {
	x, share := n.read, n.share
	v := &viewRead{call: new(n.call), shard: sh, desc: n.entry.Descriptor, args: x.captured.Args(), captured: x}
	v.job.Fetch = x.fetch
	v.job.MustRun = v.exec != nil // a transaction may have a PUBLISH that a server command delays
	v.job.Kind = v.kind(viewread.MaybeBrief)
	if v.job.Kind == viewread.MaybeBrief && x.captured.IsLong() {
		v.job.Kind = viewread.Long
	}
	s.replies.MarkExecuted(v.seq, v.slot)
	s.advanceOutbox()
	v.start(command.Unlogged(v.args), func(err error) {
		s.replies.UnmarkExecuted(v.seq)
		s.batchReads.End(&share)
		v.completeCall(err)
		s.resumeCommands()
	})
}

// kind returns the kind of job for a read with scripts, and otherwise the given one.
func (v *viewRead) kind(withoutScripts viewread.Kind) viewread.Kind {
	switch {
	case v.desc.Flags&command.RunsScript != 0:
		return viewread.Script
	case v.exec != nil && command.RunsScripts(command.Exec(), v.args):
		return viewread.Scripts
	}
	return withoutScripts
}

// start starts the job, and calls complete on the loop when it has ended. sent is the command as the client sent it.
func (v *viewRead) start(sent [][]byte, complete func(error)) {
	s, j := v.session, &v.job
	if v.desc.Flags&command.RunsScript != 0 {
		v.running = s.host.Running.add(s.host, v.shard, v.entry.Descriptor, sent)
	}
	j.Read, j.Gone, j.Closed, j.Timeout = v, Client{s}.Gone(), v.shard.Ctx.Done(), s.host.Config.Load().ColdReadTimeout
	v.out = s.host.newWriter(v.resp3)
	s.viewReads.Start(s.host.Workers, j, func(err error) {
		if v.running != nil {
			s.host.Running.remove(v.running)
		}
		if v.captured != nil {
			err = cmp.Or(err, v.shard.WhileOpen(v.captured.captured.Close))
		}
		if err == viewread.ErrClosed {
			err = node.ErrShardGone
		}
		s.loop.transport.Post(func() {
			defer v.out.Reset()
			s.viewReads.Finish()
			complete(err)
		})
	})
}

// Run implements viewread.Read.
func (v *viewRead) Run(o viewread.Options) (err error) {
	host, args := v.session.host, v.args
	host.trace("worker")
	begun, task := process.Uptime(), host.Node.NewReadTask(v.desc)
	defer func() { v.took, v.paced = process.Uptime()-begun, task.HasPaused() }()
	if o.MemoryShare > 0 {
		limits := host.Config.Load()
		args = command.WithScriptBudget(args, limits.ScriptSteps(), limits.ScriptMemory()/o.MemoryShare)
	}
	onDiskWait := func(d time.Duration) {
		task.NoteWait(d)
		o.OnDiskWait(d)
	}
	calls := &scriptCalls{host: host, reads: v.reads, probe: v.probe, viewTime: begun}
	v.out.Reset()
	v.out.DropNotes()
	v.out.Calls = calls
	w := v.beginReply(v.out)
	if x := v.captured; x != nil {
		calls.viewTime = x.capturedAt
		options := engine.CaptureOptions{Brief: o.Brief, Args: args, Stop: o.Stop, OnDiskWait: onDiskWait, Pace: task.Step}
		return v.shard.WhileOpen(func() error { return x.captured.Run(w, options) })
	}
	options := v.options
	options.Stop, options.OnDiskWait, options.Pace = o.Stop, onDiskWait, task.Step
	v.outcome, err = v.shard.Read(v.engineCall(v.desc, args), options, w)
	return err
}

// ExceededMemory implements viewread.Read.
func (v *viewRead) ExceededMemory() bool { return command.ExceededScriptMemory(v.out.Buf) }

// Interrupted implements viewread.Read.
func (v *viewRead) Interrupted() error { return v.running.interrupted() }

// GiveUp implements viewread.Read. A client that stays connected is never refused, nor is a call that a write has followed.
func (v *viewRead) GiveUp() bool {
	s := v.session
	if !s.conn.HasHungUp() {
		return false
	}
	refused := make(chan bool, 1)
	s.loop.transport.Post(func() { refused <- s.cold.Refuse(v.position(s.replies.Issued())) })
	select {
	case yes := <-refused:
		return yes
	case <-s.host.Workers.Stopped():
		return true
	}
}

// chargeWaits attributes the delays of the read to its response.
func (v *viewRead) chargeWaits() {
	s := v.session
	s.timing.ChargeWorker(v.position(s.replies.Issued()), v.job.OnDisk())
	s.timing.NotePaced(v.paced)
	v.wasCold = v.wasCold || v.job.OnDisk() > 0
}

// errorText returns the error for a read that has failed.
func (v *viewRead) errorText(err error) string {
	if err == viewread.ErrTimeout {
		return diskOverloaded
	}
	return v.session.host.readFailure(v.entry.Name, err)
}

// completeRequest finishes or requeues the request.
func (v *viewRead) completeRequest(r *request, err error) {
	s, st := v.session, retry
	v.chargeWaits()
	r.stepsToWrite = v.job.Steps()
	refusal, refused := errors.AsType[engine.Refusal](err)
	isAbandoned := err == node.ErrShardGone || err == viewread.ErrNotShort || v.shard.Engine.Keys().Anew() != v.resets
	switch {
	case isAbandoned || refused && r.onFollower:
		r.plan.Last = readplan.Abandoned
	case refused:
		r.plan.Restart(readplan.View)
		st = s.awaitSlot(r, v.shard, refusal)
	case err != nil:
		st = s.fail(r, v.errorText(err))
	case v.outcome != engine.Answered:
		r.plan.Last = outcomeOfRun(v.outcome)
	default:
		st = s.finishRead(r, v.out, v.took)
	}
	if st == retry {
		s.requeue()
	}
}

// completeCall finishes the call with its reply or with an error.
func (v *viewRead) completeCall(err error) {
	s := v.session
	v.chargeWaits()
	if err == viewread.ErrGone { // no client gets the reply
		v.out.Reset()
		err = nil
	}
	if v.captured.isFetch {
		v.settleLease(err == nil)
	}
	switch err {
	case nil:
		o := outcome{result: v.endReply(v.out, v.took), args: command.Unlogged(v.args)}
		o.reply = v.out.Output()
		s.loop.mergeScriptCalls(v.out.Calls)
		s.loop.lines.FlushScripts()
		s.finish(v.call, &o)
	case node.ErrShardGone:
		s.finishUnapplied(*v.call, v.unreadableReply())
	default:
		s.finishUnapplied(*v.call, encodeError(v.errorText(err)))
	}
}

// unreadableReply returns the reply to a read whose replica has closed or is damaged. A traced call is left to its ledger.
func (v *viewRead) unreadableReply() []byte {
	if v.stream != nil {
		return v.errorReply(raftfsm.ErrIndeterminate)
	}
	return encodeError(unreadableHere)
}

// Unreadable is the error text for a command whose stored data cannot be read.
const Unreadable = gather.Unreadable

// tooManyChanges is the error for a read over a view for which writers would have to save too many old versions.
const tooManyChanges = "ERR too many keys were changed while the command was reading: use SCAN or smaller requests, or raise maxmemory"

// interruptedRead is the error for a read whose view has delayed the return to a checkpoint.
const interruptedRead = "TRYAGAIN the read was interrupted in order to undo a long script"

// readFailure returns the error text for a read that failed on a worker, and logs unreadable data.
func (h *Host) readFailure(command string, err error) string {
	if errors.Is(err, keyspace.ErrViewLimit) {
		return tooManyChanges
	}
	if errors.Is(err, keyspace.ErrViewInterrupted) {
		return interruptedRead
	}
	if errors.Is(err, panics.Err) {
		return panics.Reply
	}
	h.Log.Error("read failed: stored data is unreadable", "command", command, "error", err)
	if missing, ok := errors.AsType[*keyspace.MissingNodeError](err); ok {
		return "ERR " + missing.Error()
	}
	return Unreadable
}
