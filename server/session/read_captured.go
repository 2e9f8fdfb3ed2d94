package session

import (
	"cmp"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/workers"
)

// A read that Apply has captured gets its reply in up to three steps:
//
//	fetch   It waits for its cold keys, without occupying a worker.
//	brief   A worker runs it with little effort. The brief reads of a session overlap, because they mostly wait for the disk.
//	long    It waits for the session's earlier captured reads, and runs again without a limit. A session thus occupies one CPU
//	        with long reads, as it would without batches.
//
// cold-read-timeout ends the first two waits only if no write follows the read. That write has run already, and a DEL must not
// remove the value that its GET fails to deliver.

// capturedCall is a call whose reply is built from a view. Its goroutine owns it until it posts complete to the loop.
type capturedCall struct {
	call
	read     *batchedRead
	shard    *node.Shard
	gone     <-chan struct{} // closed once the client has disconnected
	earlier  <-chan struct{} // closed once the session's earlier captured reads have ended; may be nil
	diskTime time.Duration   // Workers.DiskTime when its batch completed
	timeout  time.Duration   // cold-read-timeout, or 0 if the read cannot be refused

	out    *resp.Writer
	took   time.Duration
	paced  bool // it has run long enough to be scheduled
	onDisk diskWait
}

// finishCaptured builds the reply to a captured read on workers, and then finishes the call.
func (s *session) finishCaptured(c call, x *batchedRead, sh *node.Shard) {
	j := &capturedCall{call: c, read: x, shard: sh, earlier: s.lastCaptured, out: s.host.newWriter(c.resp3)}
	j.gone, j.timeout = s.goneSignal(), s.host.Config.Load().ColdReadTimeout
	j.diskTime = s.host.Workers.DiskTime()
	ended := make(chan struct{})
	s.lastCaptured = ended
	s.capturedReads++
	s.replies.MarkExecuted(c.seq, c.slot)
	s.advanceOutbox()
	s.host.Workers.Go(func() {
		defer close(ended)
		err := cmp.Or(j.run(), sh.Internal().WhileOpen(x.captured.Close))
		s.loop.transport.Post(func() { j.complete(err) })
		j.awaitEarlier()
	})
}

// goneSignal is Client.Gone for a session that may be closed already.
func (s *session) goneSignal() <-chan struct{} {
	if s.closed && s.gone == nil {
		s.gone = make(chan struct{})
		close(s.gone)
	}
	return Client{s}.Gone()
}

func (j *capturedCall) awaitEarlier() {
	if j.earlier != nil {
		<-j.earlier
	}
}

// run takes the read through its steps.
func (j *capturedCall) run() error {
	if err := j.awaitFetch(); err != nil {
		return err
	}
	if j.entry.Row.Flags&command.RunsScript != 0 {
		return j.runScript()
	}
	pools := j.session.host.Workers
	pool := pools.General
	switch read := j.read.captured; {
	case j.exec != nil && command.RunsScripts(command.Exec(), read.Args()): // each has all of script-max-memory
		pool = pools.LongScripts
	case !read.IsLong():
		if err := j.runIn(pool, engine.CaptureOptions{Brief: true}); err != keyspace.ErrLongRead {
			return err
		}
	}
	j.awaitEarlier()
	return j.runIn(pool, engine.CaptureOptions{})
}

// runScript runs a read-only script in the pools of runScriptOnWorker.
func (j *capturedCall) runScript() (err error) {
	host := j.session.host
	running := host.Running.add(host, j.shard, j.entry.Row, command.Unlogged(j.read.captured.Args()))
	defer host.Running.remove(running)
	interrupted := func() error {
		if isClosed(j.gone) {
			return errClientGone
		}
		return running.interrupted()
	}
	for i, tier := range scriptTiers(host.Workers) {
		if i > 0 {
			j.awaitEarlier()
		}
		a := scriptAttempt{scriptTier: tier, interrupted: interrupted}
		err = j.runIn(tier.pool, engine.CaptureOptions{Args: a.limit(j.read.captured.Args(), host.Config.Load()), Stop: a.check})
		if err != nil || a.fits(j.out) {
			break
		}
	}
	if j.shard.Ctx.Err() != nil {
		return node.ErrShardGone
	}
	return err
}

// awaitFetch waits for the read's cold keys, if it has any.
func (j *capturedCall) awaitFetch() error {
	f := j.read.fetch
	if f == nil {
		return nil
	}
	defer f.readers.Add(-1)
	begun := node.Monotonic()
	defer func() { j.onDisk.add(node.Monotonic() - begun) }()
	for {
		var overdue <-chan time.Time
		if j.timeout > 0 {
			overdue = time.After(j.timeout)
		}
		select {
		case <-f.done:
			return nil
		case <-j.gone:
			return nil
		case <-j.shard.Ctx.Done():
			return node.ErrShardGone
		case <-overdue:
			if j.giveUp() {
				return errClientLeft
			}
		}
	}
}

// runIn runs the read in a pool, and replaces the results of an earlier run.
func (j *capturedCall) runIn(pool *workers.Pool, o engine.CaptureOptions) (err error) {
	host := j.session.host
	pool.Do(nil, func() {
		switch {
		case j.exec == nil && isClosed(j.gone): // a transaction may have a PUBLISH that a server command delays
			j.out.Reset()
		case pool == host.Workers.General && host.Workers.DiskTime()-j.diskTime > j.timeout && j.giveUp():
			err = errClientLeft
		default:
			host.trace("worker")
			begun := node.Monotonic()
			j.out.Reset()
			j.out.DropNotes()
			j.out.Calls = &scriptCalls{host: host, reads: j.reads, probe: j.probe, viewTime: j.read.capturedAt}
			task := host.Node.Internal().NewReadTask(j.entry.Row)
			o.Pace = task.Step
			o.OnDiskWait = func(d time.Duration) {
				task.NoteWait(d)
				host.Workers.NoteDiskWait(d)
				j.onDisk.add(d)
			}
			err = j.shard.Internal().WhileOpen(func() error { return j.read.captured.Run(j.beginReply(j.out), o) })
			j.took = node.Monotonic() - begun
			j.paced = task.HasPaused()
		}
	})
	return err
}

// giveUp reports whether a read that has exceeded cold-read-timeout is refused. If so, the session refuses all further writes.
func (j *capturedCall) giveUp() bool {
	s := j.session
	if j.timeout == 0 || !s.conn.HasHungUp() {
		return false
	}
	j.timeout = 0
	refused := make(chan bool, 1)
	s.loop.transport.Post(func() {
		isLast := j.seq >= s.cold.callsBeforeWrite
		if isLast {
			s.cold.refused, s.cold.skipped = true, true
		}
		refused <- isLast
	})
	select {
	case yes := <-refused:
		return yes
	case <-s.host.Workers.Stopped():
		return true
	}
}

// complete finishes the call with its reply or with an error, on the loop. Later calls have run, so it cannot be repeated.
func (j *capturedCall) complete(err error) {
	s := j.session
	defer j.out.Reset()
	s.replies.UnmarkExecuted(j.seq)
	s.viewBytes -= j.read.viewBytes
	s.capturedReads--
	s.timing.ChargeWorker(j.position(s.replies.Issued()), j.onDisk.total())
	s.timing.NotePaced(j.paced)
	if j.read.isFetch {
		j.settleLease(err == nil)
	}
	switch err {
	case nil:
		o := outcome{result: j.endReply(j.out, j.took), args: command.Unlogged(j.read.captured.Args())}
		o.reply = j.out.Output()
		s.loop.mergeScriptCalls(j.out.Calls)
		s.loop.flushScriptLines()
		s.finish(&j.call, &o)
	case node.ErrShardGone:
		s.finishUnapplied(j.call, j.unreadableReply())
	case errClientLeft:
		s.finishUnapplied(j.call, encodeError(diskOverloaded))
	default:
		s.finishUnapplied(j.call, encodeError(s.host.readFailure(j.entry.Name, err)))
	}
	s.resumeCommands()
}

// unreadableReply returns the reply to a read whose replica has closed or is damaged. A traced call is left to its ledger.
func (j *capturedCall) unreadableReply() []byte {
	if j.stream != nil {
		return j.errorReply(raftfsm.ErrIndeterminate)
	}
	return encodeError(unreadableHere)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
