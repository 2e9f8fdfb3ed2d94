package session

import (
	"errors"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/waits"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/timers"
	"github.com/larder-db/larder/server/session/internal/tracking"
)

// workerRead is a read that may wait for the disk or take long.
type workerRead struct {
	request *request
	shard   *node.Shard
	call    engine.Call
	options engine.ReadOptions
	reads   *tracking.ScriptReads
	resets  uint64 // Keyspace.Anew at the admission; a repair or an abandoned script may return the replica to an earlier state

	out     resp.Writer
	outcome engine.Outcome
	err     error
	took    time.Duration
	paced   bool     // it has run long enough to be scheduled
	onDisk  diskWait // its waits for the disk, and for workers that waited for the disk
}

// newWorkerRead prepares a request's read. The arguments must outlive the attempt.
func (s *session) newWorkerRead(r *request, ls *loopShard, row *command.Command, args [][]byte, o engine.ReadOptions) *workerRead {
	resets := ls.shard.Engine.Keys().Anew()
	s.loop.endRead()
	r.keepArgs()
	return &workerRead{request: r, shard: ls.shard, call: r.engineCall(row, args), options: o, reads: s.tracking.ScriptReads(), resets: resets, out: *s.host.newWriter(r.resp3)}
}

// startWorkerRead blocks the session while a worker runs the read.
func (s *session) startWorkerRead(j *workerRead) step {
	workers := s.host.Workers
	timeout, before := s.host.Config.Load().ColdReadTimeout, workers.DiskTime()
	j.options.OnDiskWait = func(d time.Duration) {
		workers.NoteDiskWait(d)
		j.onDisk.add(d)
	}
	s.runInPoolInto(workers.General, Client{s}.Gone(), &j.out, func() {
		queued := workers.DiskTime() - before
		j.onDisk.add(queued)
		if timeout > 0 && queued > timeout && s.conn.HasHungUp() {
			j.err = errClientLeft
			return
		}
		j.run()
	}, j.complete)
	return inFlight
}

// errClientLeft ends a read whose client has hung up, if the disk has kept it from a worker for longer than cold-read-timeout.
var errClientLeft = errors.New("the client has hung up")

// run runs the read on a worker, and replaces the results of an earlier run.
func (j *workerRead) run() {
	host := j.request.session.host
	host.trace("worker")
	begun := node.Monotonic()
	j.out.Reset()
	j.out.DropNotes()
	j.out.Calls = &scriptCalls{host: host, reads: j.reads, probe: j.request.probe, viewTime: begun}
	task, o := host.Node.Internal().NewReadTask(j.call.Row), j.options
	o.Pace = task.Step
	o.OnDiskWait = func(d time.Duration) {
		task.NoteWait(d)
		if report := j.options.OnDiskWait; report != nil {
			report(d)
		}
	}
	j.outcome, j.err = j.shard.Internal().Read(j.call, o, j.request.beginReply(&j.out))
	j.took = node.Monotonic() - begun
	j.paced = task.HasPaused()
}

// complete finishes or requeues the request. It runs on the loop.
func (j *workerRead) complete() {
	r, s, st := j.request, j.request.session, retry
	s.timing.ChargeWorker(r.position(s.replies.Issued()), j.onDisk.total())
	s.timing.NotePaced(j.paced)
	refusal, refused := errors.AsType[engine.Refusal](j.err)
	wasReset := j.shard.Engine.Keys().Anew() != j.resets
	switch {
	case r.onFollower && (refused || j.err == node.ErrShardGone || j.outcome == engine.Due || j.outcome == engine.Changes || wasReset):
		r.needsLeader = true
	case wasReset: // a former leader has undone a long script
	case refused:
		st = s.awaitSlot(r, j.shard, refusal)
	case j.err == node.ErrShardGone:
	case j.err == errClientLeft:
		st = s.failTooCold(r)
	case j.err != nil:
		st = s.fail(r, s.host.readFailure(r.entry.Name, j.err))
	case j.outcome == engine.Due:
		r.foundDue = true
	case j.outcome == engine.Changes:
		r.writes = true
	case r.exec != nil:
		st = s.finishReadTransaction(r, &j.out, j.took)
	default:
		st = s.respond(r, &j.out, j.took)
	}
	if st == retry {
		s.requeue()
	}
}

// loadAndRetry calls load on a worker to bring a request's records into memory, and then requeues the request. It waits for the
// session's unfinished calls first, which may replace the records.
func (s *session) loadAndRetry(r *request, sh *node.Shard, load func() error) step {
	if s.unfinished() > 0 {
		return retry
	}
	s.loop.endRead()
	r.keepArgs()
	var err error
	s.runOnWorker(func() { err = sh.Internal().WhileOpen(load) }, func() {
		if r.loaded = err == nil; r.loaded || err == node.ErrShardGone {
			s.requeue()
		} else {
			s.fail(r, s.host.readFailure(r.entry.Name, err))
		}
	})
	s.timing.NameWait(waits.DiskRead)
	return inFlight
}

// ErrMustWait reports that the gate holds a worker's write back for now, as during CLIENT PAUSE.
var ErrMustWait = errors.New("the write must wait")

// ProposeWrites passes the writes of a server command through the gate, proposes them as one entry with one command for each list
// of arguments, and waits for the result. The limits of databases do not apply. The writes have had no effect if the error is
// ErrMustWait or a DenialText. With an engine.Refusal, only those in slots that the shard owns were applied.
func (h *Host) ProposeWrites(sh *node.Shard, db int, importer bool, row *command.Command, to engine.Replies, calls ...[][]byte) error {
	defer h.releaseOffLoop()
	return proposeEntry(h.admitOffLoop(sh, &caller{db: db, importer: importer}, row, nil), sh, db, row, to, nil, nil, calls...)
}

// proposeOnWorker is ProposeWrites for a client's data command, to which all limits apply. tag, which may be nil, describes the
// command in its batch.
func (h *Host) proposeOnWorker(sh *node.Shard, c *caller, row *command.Command, args [][]byte, to engine.Replies, tag func(*engine.Batch)) error {
	defer h.releaseOffLoop()
	return proposeEntry(h.admitOffLoop(sh, c, row, args), sh, c.db, row, to, tag, nil, args)
}

// writeOnWorker is proposeOnWorker with retries. It returns the encoded reply, and adds the log position to wrote.
// It waits for the end of a pause, and for a frozen slot until Host.retryTimeout has passed.
func (h *Host) writeOnWorker(sh *node.Shard, c *caller, row *command.Command, args [][]byte, wrote *[]logPosition) []byte {
	for until := time.Now().Add(h.retryTimeout); ; time.Sleep(timers.MinPollInterval) {
		w := &resp.Writer{RESP3: c.resp3}
		switch err := h.proposeOnWorker(sh, c, row, args, SingleReply{w}, nil); err.(type) {
		case nil:
			*wrote = append(*wrote, writtenTo(sh))
			return w.Buf
		case DenialText:
			return encodeError(err.Error())
		case engine.Refusal:
			if time.Now().After(until) {
				return encodeError(TryAgain.Error())
			}
		default:
			if err != ErrMustWait {
				return ErrorReply(err)
			} else if h.Workers.Ending() || sh.Ctx.Err() != nil {
				return noLeaderReply
			}
		}
	}
}

// SingleReply implements engine.Replies for a batch with one call, whose reply goes to Writer.
type SingleReply struct{ Writer *resp.Writer }

func (r SingleReply) Begin(int) reply.Writer { return r.Writer }

func (r SingleReply) End(int) {}

// proposeEntry proposes calls if the gate's verdict admits them, and waits for the result. propose, if not nil, proposes the entry or returns
// the reason why it has not.
func proposeEntry(v verdict, sh *node.Shard, db int, row *command.Command, to engine.Replies, tag func(*engine.Batch), propose func(*raftfsm.Proposal) error, calls ...[][]byte) error {
	if v.refusal != "" {
		return DenialText(v.refusal)
	} else if v.wait != nil {
		return ErrMustWait
	}
	b, voids := &engine.Batch{Replies: to}, false
	for _, args := range calls {
		b.AddWrite(row, db, args)
		if tag != nil {
			tag(b)
		}
		places, _ := row.KeyPositions(args, nil) // with invalid arguments the write changes nothing
		voids = sh.Leases.VoidBy(row, db, args, places) || voids
	}
	if voids {
		defer sh.Leases.WakeVoided()
	}
	done := make(chan error, 1)
	p := &raftfsm.Proposal{Batch: b, Loop: local.BackgroundLoop, Done: func(_ *raftfsm.Proposal, err error) { done <- err }}
	if propose == nil {
		sh.Internal().ProposeForClients(p)
	} else if err := propose(p); err != nil {
		return err
	}
	if err := <-done; err != nil {
		return err
	}
	for i := range calls {
		if refusal, refused := b.Refused(i); refused {
			return refusal
		}
	}
	return nil
}
