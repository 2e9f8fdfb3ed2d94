package session

import (
	"errors"
	"slices"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/waiting"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// XREAD and XREADGROUP with BLOCK do not claim elements. The client is registered as a waiter of its keys, and then a
// worker reads the streams. If there are no new entries, the client waits until a key changes, registers again and
// reads again. Registering before reading ensures that no entry added in between is missed.
//
// The timeout can end the wait only after a read has found nothing, because its reply states that there are no entries.
//
// XREADGROUP modifies its consumer group, so it goes through the log, but only after a read has shown that entries are
// available. If the loop can see that, at first or when the client is woken, the command joins a batch instead (wait_batch.go).

// streamWait is the additional state of a keyWait for XREAD or XREADGROUP.
type streamWait struct {
	reading      bool          // a read is queued or running on a worker
	cancelled    chan struct{} // closed when the client stops waiting, so that a queued read never starts
	changed      bool          // a key changed during the read
	claimTimerID int           // identifies the latest timer of scheduleClaimCheck
	foundNothing bool          // an earlier read found nothing
	nextClaimIn  time.Duration // time until a pending entry can be claimed; 0 if unknown
	resets       uint64        // Keyspace.Anew at the admission
	tracked      bool          // the keys are tracked before each read (CLIENT TRACKING)
}

// forStreamRead is the kind of wait while a worker reads the streams. A wait of XREADGROUP cannot end before the worker
// finishes, because the worker may be consuming entries.
var forStreamRead = &waitKind{name: "keys", blocked: true, running: true, timeout: writeKeysTimeout, tryCancel: tryCancelKeyWait}

// readStreamsOrWait starts XREAD or XREADGROUP with BLOCK.
func (s *session) readStreamsOrWait(r *request, wanted *command.Wanted) step {
	isGroup := r.entry.Descriptor.Flags&command.Write != 0
	if isGroup {
		if st := s.batchBlocking(r, wanted); st != proceed {
			return st
		}
	} else if s.unfinished() > 0 {
		s.requestProof(s.loop.shardState(s.home.shard)) // it then arrives with the commit of those calls
	}
	ls, term, st := s.admitBlocking(r)
	if st != proceed {
		return st
	}
	if len(wanted.Keys) > maxWatched {
		return s.reject(r, tooManyKeys)
	}
	if !isGroup && s.readReadyEntries(r, ls) {
		return finished
	}
	x := s.keyWaits.allocate(r.args)
	x.begin(r, ls.shard, term)
	x.stream.resets = ls.shard.Engine.Keys().Anew()
	x.Wanted, _ = command.WantsEntries(x.entry.Descriptor, x.args) // the caller has validated the arguments
	x.DB, x.Reads = r.db, true
	x.stream.tracked = x.entry.Descriptor.Flags&command.ReadOnly != 0 && s.tracking.Tracks(r.caching)
	if x.Wanted.Timeout > 0 {
		x.until = time.Now().Add(x.Wanted.Timeout)
	}
	x.startStreamRead()
	return inFlight
}

// readReadyEntries finishes an XREAD on the loop, and reports whether that was possible.
func (s *session) readReadyEntries(r *request, ls *loopShard) bool {
	found := streamReply{Writer: s.writer()}
	if !ls.tryRead(new(r.engineCall(r.entry.Descriptor, r.args)), &found) || found.waits {
		return false
	}
	s.respond(r, found.Writer, s.loop.lap())
	return true
}

// startStreamRead blocks the session and starts a worker that registers the client as a waiter and reads the streams.
func (x *keyWait) startStreamRead() {
	s, sh := x.session, x.shard
	x.Waiter = x.newStreamWaiter()
	x.stream.reading, x.stream.changed = true, false
	cancelled := make(chan struct{})
	x.stream.cancelled = cancelled
	if s.keyWaits.current == x {
		s.waits.kind = forStreamRead
	} else {
		s.keyWaits.current = x
		x.wait = s.block(forStreamRead, x)
		if x.wantsOnlyLaterEntries() {
			x.wait.until(x.until)
		}
	}
	// the change that woke the client has ended the tracking of the key
	if x.stream.foundNothing && x.stream.tracked && s.tracking.IsOn() {
		positions, _ := s.loop.keyIndexes.Lookup(x.entry.Descriptor, x.args)
		s.tracking.TrackKeys(x.args, positions, s.unfinished() > 0)
	}
	found := &streamReply{Writer: s.host.newWriter(s.resp3)}
	pool := s.host.Workers.General
	if x.Group != "" {
		pool = s.host.Workers.Proposals
	}
	pool.Go(cancelled, func() {
		s.host.trace("worker")
		err := node.ErrShardGone
		if sh.Use() {
			var how waiting.Entered
			if how, _, err = sh.Waiters.Add(&x.Waiter, sh.Group.Now(), true); err == nil && how != waiting.Left {
				begun := process.Uptime()
				err = x.readStreams(found)
				found.took = process.Uptime() - begun
			}
			sh.Unuse()
		}
		complete := func() { s.loop.transport.Post(func() { x.afterStreamRead(found, err) }) }
		if err != nil {
			time.AfterFunc(streamRetryDelay, complete)
		} else {
			complete()
		}
	})
}

// wantsOnlyLaterEntries reports whether all IDs are $, so that the first read can find no entries.
func (x *keyWait) wantsOnlyLaterEntries() bool {
	ids := x.args[len(x.args)-len(x.Wanted.Keys):]
	return !slices.ContainsFunc(ids, func(id []byte) bool { return string(id) != "$" })
}

// streamRetryDelay follows a failed read. The next attempt may pass the gate and fail again: a leader refuses proposals while
// it prepares to restart Raft, for example.
const streamRetryDelay = 5 * time.Millisecond

// cancelStreamRead cancels a read that is still queued for a worker. Without it, the reads of clients that stopped
// waiting would pile up.
func (x *keyWait) cancelStreamRead() {
	if x.stream.reading {
		close(x.stream.cancelled)
	}
}

// newStreamWaiter returns an unregistered waiter for the command's streams.
func (x *keyWait) newStreamWaiter() waiting.Waiter {
	group := ""
	if x.entry.Descriptor.Flags&command.Write != 0 {
		group = " " + string(x.Wanted.Group) // the prefix keeps an empty group name distinct from no group
	}
	return waiting.Waiter{DB: x.DB, Wanted: x.Wanted, Reads: true, Group: group, Client: x}
}

// wakeNextConsumer wakes the next consumer of the group when this one stops waiting, because this one may have received
// the only notification.
func (x *keyWait) wakeNextConsumer() {
	if x.Group != "" {
		x.shard.Waiters.Recheck(x.DB, x.Wanted.Keys)
	}
}

// streamReply is the result of a stream read: either a reply, or the fact that there are no new entries.
type streamReply struct {
	*resp.Writer
	// there are no new entries
	waits bool
	// the resolved IDs after which the client waits, or nil
	ids [][]byte
	// the command was proposed to the log
	wrote       bool
	nextClaimIn time.Duration // time until a pending entry can be claimed; 0 if unknown
	took        time.Duration
}

// Waits implements command.StreamWaiter.
func (r *streamReply) Waits(ids [][]byte) { r.waits, r.ids = true, ids }

// Begin implements engine.Replies.
func (r *streamReply) Begin(int) reply.Writer { return r }

// End implements engine.Replies.
func (r *streamReply) End(int) {}

// readStreams runs the command on a worker. XREADGROUP is proposed to the log only if entries are available.
func (x *keyWait) readStreams(to *streamReply) error {
	sh, desc := x.shard, x.entry.Descriptor
	read := func(desc *command.Command, w reply.Writer) error {
		_, err := sh.ReadSince(x.stream.resets, x.caller.engineCall(desc, x.args), engine.ReadOptions{Past: true}, w)
		return err
	}
	if desc.Flags&command.Write == 0 {
		return read(desc, to)
	}
	var news resp.Writer
	if err := read(command.NewsDescriptor, &news); err != nil {
		return err
	}
	if n := gather.Integer(news.Buf); n <= command.NoNews {
		to.Waits(nil)
		to.nextClaimIn = time.Duration(-n) * time.Millisecond
		return nil
	}
	if x.stream.foundNothing && x.HasHungUp() { // the entries would stay pending for a disconnected client
		to.Waits(nil)
		return nil
	}
	if x.link.Await() == mux.Silent {
		to.Waits(nil)
		sh.Waiters.Recheck(x.DB, x.Wanted.Keys) // wakes another consumer, and this one when its node responds
		return nil
	}
	to.wrote = true
	if err := x.session.host.proposeOnWorker(sh, &x.caller, desc, x.args, to, x.TagPop); err != nil {
		return err
	}
	if to.waits && !x.Wanted.Claims {
		return nil
	}
	news.Buf = news.Buf[:0]
	if err := read(command.NewsDescriptor, &news); err != nil {
		return nil // the reply is already complete
	}
	switch n := gather.Integer(news.Buf); {
	case to.waits:
		to.nextClaimIn = time.Duration(max(-n, 0)) * time.Millisecond
	case n == command.News:
		sh.Waiters.Recheck(x.DB, x.Wanted.Keys) // COUNT left entries for other consumers
	}
	return nil
}

// afterStreamRead runs on the loop when the worker has finished. It replies, requeues the command, reads again or
// resumes waiting.
func (x *keyWait) afterStreamRead(found *streamReply, err error) {
	s := x.session
	x.stream.reading = false
	if s.closed || s.keyWaits.current != x {
		return
	}
	var refusal engine.Refusal
	_, denied := err.(DenialText) // the next attempt is rejected at the gate
	again := denied || errors.As(err, &refusal) || err == node.ErrShardGone || err == ErrMustWait || errors.Is(err, raftfsm.ErrNotLeader)
	if err == nil && found.waits {
		result := takeResult(found.Writer, untimed)
		s.loop.metrics.CountLookups(x.DB, result.hits, result.misses)
		if result.notes != nil {
			s.publishNotes(result.notes)
		}
		if found.ids != nil {
			ids := x.args[len(x.args)-len(found.ids):]
			if s.conn.Multiplexed() && slices.ContainsFunc(ids, isRelativeID) {
				s.conn.Write(dispatch.WaitingNotice(found.ids))
			}
			copy(ids, found.ids)
		}
		x.stream.foundNothing, x.stream.nextClaimIn = true, found.nextClaimIn
		if !s.waits.hasTimeout && x.deferredReply == nil && !x.deferredClose {
			x.wait.until(x.until)
		}
	}
	switch nothing := again || err == nil && found.waits; {
	case nothing && (x.deferredReply != nil || x.deferredClose):
		x.finishDeferredCancel()
		return
	case nothing && !again && x.stream.changed:
		x.startStreamRead()
		return
	case nothing && !again:
		x.awaitStreamChange()
		return
	}
	s.keyWaits.current = nil
	failed := err != nil || found.Errors() > 0
	if notified := !x.shard.Waiters.Leave(&x.Waiter); notified || failed && x.stream.foundNothing {
		x.wakeNextConsumer()
	}
	if x.mustClose(err) {
		s.conn.CloseAfterFlush()
		return
	}
	x.wait.answer(func() {
		switch s.req.begun = process.Uptime(); {
		case again:
			x.runAgain()
		case err != nil && found.wrote:
			s.respondAfterWait(func(w *resp.Writer) { s.req.writeProposalError(w, err) })
		case err != nil:
			x.failUnreadable(err)
		case found.wrote:
			s.respond(&s.req, found.Writer, found.took, writtenTo(x.shard))
		default:
			s.respond(&s.req, found.Writer, found.took)
		}
	})
}

// awaitStreamChange keeps the client blocked until one of its keys changes.
func (x *keyWait) awaitStreamChange() {
	s := x.session
	s.waits.kind = forKeys
	s.deliverDelayed()
	ls := s.loop.findShardState(x.shard)
	if ls == nil { // the shard closed during the read
		s.loop.endShardWaits(x.shard)
		return
	}
	if ls.checkedTerm != x.term || x.hasMoved() {
		ls.checkedTerm = termUnchecked
	}
	if x.shard.Group.LeaderTerm() != x.term {
		x.leadershipLost() // during the read
		return
	}
	if x.Wanted.Claims {
		x.scheduleClaimCheck(x.stream.nextClaimIn)
	}
}

// Limits on the interval at which XREADGROUP with CLAIM checks for idle pending entries.
const (
	minClaimInterval = 10 * time.Millisecond
	maxClaimInterval = 10 * time.Second
)

// scheduleClaimCheck schedules another read for XREADGROUP with CLAIM after next, when a pending entry becomes
// claimable. It waits no longer than the command's minimum idle time, since entries delivered to other consumers from
// now on become claimable after that.
func (x *keyWait) scheduleClaimCheck(next time.Duration) {
	if next == 0 || next > x.Wanted.Idle {
		next = max(x.Wanted.Idle, 100*time.Millisecond)
	}
	s := x.session
	x.stream.claimTimerID++
	timerID := x.stream.claimTimerID
	time.AfterFunc(min(max(next, minClaimInterval), maxClaimInterval), func() {
		s.loop.transport.Post(func() {
			// if Leave fails, a notification is on its way
			if !s.closed && s.keyWaits.current == x && !x.stream.reading && x.stream.claimTimerID == timerID && x.shard.Waiters.Leave(&x.Waiter) {
				x.startStreamRead()
			}
		})
	})
}

// finishDeferredCancel ends a wait that timed out or was cancelled during a read which then found nothing.
func (x *keyWait) finishDeferredCancel() {
	s := x.session
	s.keyWaits.current, s.req.begun = nil, process.Uptime()
	x.shard.Waiters.Leave(&x.Waiter)
	x.wakeNextConsumer()
	if x.deferredClose {
		s.closeBlocked()
		return
	}
	x.wait.reply(x.deferredReply)
}

// streamChanged reads the streams again after a key has changed. If a read is running, the new one follows it.
func (x *keyWait) streamChanged() {
	switch {
	case x.stream.reading:
		x.stream.changed = true
	case x.mayJoinBatch():
		x.resumeInBatch()
	default:
		x.startStreamRead()
	}
}

// mayJoinBatch reports whether a woken client is a consumer that may take entries now.
func (x *keyWait) mayJoinBatch() bool {
	ls := x.session.loop.findShardState(x.shard)
	if x.Group == "" || ls == nil || x.link.State() != mux.Responsive || x.HasHungUp() {
		return false
	}
	hasNews, _ := ls.checkNews(x.DB, x.args)
	return hasNews
}

// resumeInBatch runs the command of a woken consumer again. Unless that joins a batch, it passes the notification on.
func (x *keyWait) resumeInBatch() {
	s, commands := x.session, x.session.commandCount
	s.keyWaits.current = nil
	x.runAgain()
	x.wait.end()
	if isInBatch := s.commandCount == commands && s.replies.Finished() < s.holdUntil; !isInBatch {
		x.wakeNextConsumer()
	}
}
