package session

import (
	"context"
	"errors"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/waiting"
)

// XREAD and XREADGROUP with BLOCK do not claim elements. The client is registered as a waiter of its keys, and then a
// worker reads the streams. If there are no new entries, the client waits until a key changes, registers again and
// reads again. Registering before reading ensures that no entry added in between is missed.
//
// XREADGROUP modifies its consumer group, so it goes through the log, but only after a read has shown that entries are
// available.

// streamWait is the additional state of a keyWait for XREAD or XREADGROUP.
type streamWait struct {
	reading      bool          // a read is queued or running on a worker
	cancelled    chan struct{} // closed when the client stops waiting, so that a queued read never starts
	changed      bool          // a key changed during the read
	claimTimerID int           // identifies the latest timer of scheduleClaimCheck
	foundNothing bool          // an earlier read found nothing
	nextClaimIn  time.Duration // time until a pending entry can be claimed; 0 if unknown
	tracked      bool          // the keys are tracked before each read (CLIENT TRACKING)
}

// forStreamRead is the kind of wait while a worker reads the streams. A wait of XREADGROUP cannot end before the worker
// finishes, because the worker may be consuming entries.
var forStreamRead = &waitKind{name: "keys", blocked: true, running: true, timeout: writeKeysTimeout, tryCancel: tryCancelKeyWait}

// awaitStreamEntries starts XREAD or XREADGROUP with BLOCK on the given number of keys. It returns false if the command
// must be retried later.
func (s *session) awaitStreamEntries(e *Entry, args [][]byte, keys int) bool {
	if s.unfinished() > 0 {
		return false
	}
	ls, slot, why := s.route(e.Row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	if r, lacks := ls.lacksSlot(slot); lacks {
		return s.awaitSlot(e, ls.shard, r)
	}
	if why := s.writeRefusal(ls.shard, e.Row); why != "" && e.Row.Flags&command.Write != 0 {
		return s.reject(e, why)
	}
	if ready, done := s.checkLeaderRead(ls, slot, e); !ready {
		return done
	}
	if entrySize(args) > node.MostEntry {
		return s.reject(e, tooLarge)
	}
	if keys > maxWatched {
		return s.reject(e, tooManyKeys)
	}
	term := ls.shard.Group.LeaderTerm()
	if term == 0 {
		return s.awaitConfirmation(ls)
	}
	s.loop.endRead()
	s.commandStart = node.Monotonic()
	s.loop.stats[e.ID].Calls++
	x := &keyWait{session: s, entry: e, args: resp.CloneArgs(args), shard: ls.shard, term: term, slot: slot}
	x.Wanted, _ = command.WantsEntries(e.Row, x.args) // the caller has validated the arguments
	x.DB, x.Reads = s.db, true
	x.stream.tracked = s.tracking != nil && s.tracking.tracksNextCommand()
	if x.Wanted.Timeout > 0 {
		x.until = time.Now().Add(x.Wanted.Timeout)
	}
	x.startStreamRead()
	return true
}

// startStreamRead blocks the session and starts a worker that registers the client as a waiter and reads the streams.
func (x *keyWait) startStreamRead() {
	s, sh := x.session, x.shard
	x.Waiter = x.newStreamWaiter()
	x.stream.reading, x.stream.changed = true, false
	cancelled := make(chan struct{})
	x.stream.cancelled = cancelled
	if s.keyWait == x {
		s.waits.kind = forStreamRead
	} else {
		s.keyWait = x
		x.wait = s.blockUntil(forStreamRead, x, x.until)
	}
	// the change that woke the client has ended the tracking of the key
	if x.stream.foundNothing && x.stream.tracked && s.tracking != nil {
		s.trackKeys(x.entry, x.args)
	}
	found := &streamReply{Writer: s.host.newWriter(s.resp3)}
	pool := s.host.Workers.general
	if x.Group != "" {
		pool = s.host.Workers.proposals
	}
	s.host.Workers.runInPool(pool, cancelled, func() {
		err := errClosing
		if sh.Use() {
			var how waiting.Entered
			if how, _, err = sh.Waiters.Add(&x.Waiter, sh.Group.Now(), true); err == nil && how != waiting.Left {
				begun := node.Monotonic()
				err = x.readStreams(found)
				found.took = node.Monotonic() - begun
			}
			sh.Unuse()
		}
		s.loop.transport.Post(func() { x.afterStreamRead(found, err) })
	})
}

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
	if x.entry.Row.Flags&command.Write != 0 {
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
	sh, row := x.shard, x.entry.Row
	if row.Flags&command.Write == 0 {
		return sh.Engine.DetachedPast(row, x.DB, x.args, sh.Group.Now(), sh.Node.Random(), to)
	}
	var news resp.Writer
	if err := sh.Engine.DetachedPast(command.NewsRow, x.DB, x.args, sh.Group.Now(), sh.Node.Random(), &news); err != nil {
		return err
	}
	if n := integerReply(news.Buf); n <= command.NoNews {
		to.Waits(nil)
		to.nextClaimIn = time.Duration(-n) * time.Millisecond
		return nil
	}
	if x.stream.foundNothing && x.HasHungUp() { // the entries would stay pending for a disconnected client
		to.Waits(nil)
		return nil
	}
	b := &engine.Batch{Replies: to}
	b.AddWrite(row, x.DB, x.args)
	to.wrote = true
	if err := sh.ProposeAndWait(context.Background(), b); err != nil {
		return err
	}
	if refusal, refused := b.Refused(0); refused {
		return refusal
	}
	if to.waits && !x.Wanted.Claims {
		return nil
	}
	news.Buf = news.Buf[:0]
	if err := sh.Engine.DetachedPast(command.NewsRow, x.DB, x.args, sh.Group.Now(), sh.Node.Random(), &news); err != nil {
		return nil // the reply is already complete
	}
	switch n := integerReply(news.Buf); {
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
	if s.closed || s.keyWait != x {
		return
	}
	var refusal engine.Refusal
	again := errors.As(err, &refusal) || errors.Is(err, errClosing) || errors.Is(err, raftfsm.ErrNotLeader)
	if err == nil && found.waits {
		if found.ids != nil {
			copy(x.args[len(x.args)-len(found.ids):], found.ids)
		}
		x.stream.foundNothing, x.stream.nextClaimIn = true, found.nextClaimIn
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
	s.keyWait = nil
	failed := err != nil || found.Errors() > 0
	if notified := !x.shard.Waiters.Leave(&x.Waiter); notified || failed && x.stream.foundNothing {
		x.wakeNextConsumer()
	}
	x.wait.answer(func() {
		if again {
			x.runAgain()
			return
		}
		x.writeStreamReply(found, err)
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
	if ls.checkedTerm != x.term {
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
			if !s.closed && s.keyWait == x && !x.stream.reading && x.stream.claimTimerID == timerID && x.shard.Waiters.Leave(&x.Waiter) {
				x.startStreamRead()
			}
		})
	})
}

// finishDeferredCancel ends a wait that timed out or was cancelled during a read which then found nothing.
func (x *keyWait) finishDeferredCancel() {
	s := x.session
	s.keyWait = nil
	s.commandStart = node.Monotonic()
	x.shard.Waiters.Leave(&x.Waiter)
	x.wakeNextConsumer()
	if x.deferredClose {
		s.closeBlocked()
		return
	}
	x.wait.reply(x.deferredReply)
}

// writeStreamReply sends the result of a stream read, or its error, and updates the statistics.
func (x *keyWait) writeStreamReply(found *streamReply, err error) {
	s := x.session
	w := s.writer()
	switch {
	case err != nil && found.wrote:
		w.Buf = append(w.Buf, ErrorReply(err)...)
	case err != nil:
		s.host.Log.Error("read failed: stored data is unreadable", "command", x.entry.Name, "error", err)
		w.Error(unreadableOn(x.shard, err))
	default:
		if found.wrote {
			s.lastWrites.record(logPosition{x.shard.ID, x.shard.Engine.AppliedIndex()})
		}
		s.host.moveReply(w, found.Writer)
	}
	s.recordDuration(x.entry, x.args, found.took)
	s.finishCommand(x.entry, w)
}

// streamChanged reads the streams again after a key has changed. If a read is running, the new one follows it.
func (x *keyWait) streamChanged() {
	if x.stream.reading {
		x.stream.changed = true
		return
	}
	x.startStreamRead()
}
