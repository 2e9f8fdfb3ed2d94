package session

import (
	"time"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/timers"
)

// All waits of a client use one mechanism. A waiting session runs no further commands, and its input stays in the
// parser.
//
//	begin     block takes the kind of wait and returns a handle, which is stored where the awaited event will find it.
//	end       wait.answer writes a reply, or wait.end calls the kind's done function. Then the session resumes. If the attempt
//	          returned retry, the request is attempted again. A wait ends once; later calls on its handle do nothing.
//	timeout   The loop ends waits whose deadline has passed, and CLIENT UNBLOCK ends them early. The kind's timeout function
//	          writes the reply. Waits that retry their command have none.
//	close     A closed client stops waiting. As in Redis, a blocked client that half-closes its connection is closed, because
//	          that looks the same as a disconnect. Waits that do not count as blocked end soon, and are answered.
//
// To add a kind of wait, declare it:
//
//	forElement = &waitKind{name: "element", blocked: true, timeout: noElement}
//
// The command's handler calls block with that kind and until with the deadline, stores the handle and returns inFlight. The
// awaited event calls wait.answer with the reply. CLIENT LIST, blocked_clients in INFO, CLIENT UNBLOCK and the timeout directive
// all use the waitKind, and so do response times. For blocking on keys there already is one (wait_keys.go).

// waitKind describes one reason for which a session can wait. Its functions receive the state that was passed to block.
type waitKind struct {
	name string
	// blocked is set if Redis would report the client as blocked.
	blocked bool
	// charged is the wait under which the time counts in a response. If a blocked kind leaves it unset, the time does not count.
	charged waits.Wait
	// running is set if the command is still executing, so that push messages must follow its reply.
	running bool
	// poll, if set, is called every few milliseconds and reports whether the wait is over.
	poll func(s *session, state any, now time.Time) (over bool)
	// done writes the reply when the wait is over. If it is nil, the session only resumes, which retries a pending
	// command.
	done func(s *session, state any, w *resp.Writer)
	// timeout writes the reply when the deadline passes. If it is nil, the wait has no deadline and ignores CLIENT
	// UNBLOCK.
	timeout func(s *session, state any, w *resp.Writer)
	// intercepts, if set, is called when the deadline passes. If it returns true, the wait does not time out, unless it has set
	// another deadline.
	intercepts func(s *session, state any) bool
	// tryCancel, if set, is called before the wait is cancelled. It returns false if a result may be in flight. It must
	// then keep write and call it if no result arrives, or close the client if write is nil.
	tryCancel func(s *session, state any, write func(s *session, state any, w *resp.Writer)) bool
}

var (
	forBatchRoom    = &waitKind{name: "room"}                                                // for room in a batch
	forPause        = &waitKind{name: "pause", blocked: true, charged: waits.WriteAdmission} // for the end of CLIENT PAUSE
	forConfirmation = &waitKind{name: "proof", charged: waits.Quorum}                        // for a leadership confirmation; its state is the shard
	forWork         = &waitKind{name: "work", running: true}                                 // for a worker, other loops or a transaction
)

// waitState is a session's current wait.
type waitState struct {
	kind       *waitKind // nil if the session is not waiting
	id         uint64    // unique within the loop, starting at 1
	state      any       // specific to the kind
	deadline   timers.Deadline[wait]
	hasTimeout bool // a deadline was set, which may have passed
}

// isBlocked reports whether Redis would report the client as blocked.
func (x *waitState) isBlocked() bool { return x.kind != nil && x.kind.blocked }

// reportedKind returns the kind that INFO and CLIENT LIST report. A client of XREAD or XREADGROUP counts as blocked
// only after a read has found nothing. Until then it may not be registered for its keys, and $ is not resolved.
func (x *waitState) reportedKind() *waitKind {
	if x.kind == forStreamRead && !x.state.(*keyWait).stream.foundNothing {
		return forWork
	}
	return x.kind
}

// wait is a handle to one wait of a session. It has no effect once that wait has ended.
type wait struct {
	session *session
	id      uint64
}

// block suspends the session until the returned wait is ended.
func (s *session) block(k *waitKind, state any) wait {
	s.loop.endRead()
	l := s.loop
	s.host.trace(k.name)
	s.unblock()
	if k == forConfirmation && s.req.onFollower {
		s.timing.BeginWait(waits.Leader, k.name)
	} else {
		s.timing.BeginWait(k.charged, k.name)
	}
	s.needsNewProof = s.needsNewProof || !s.req.onFollower && k != forConfirmation
	l.mayHavePaused = l.mayHavePaused || k == forPause
	l.lastWaitID++
	w := wait{s, l.lastWaitID}
	s.waits = waitState{kind: k, id: w.id, state: state}
	if k.poll != nil {
		l.poller.Add(w.poll)
	}
	return w
}

// unblock clears the session's wait, if any. The caller must resume the session.
func (s *session) unblock() {
	if k := s.waits.kind; k != nil {
		s.timing.EndWait(k.blocked && k.charged == waits.CPU)
	}
	s.loop.deadlines.Remove(&s.waits.deadline)
	s.waits = waitState{}
}

// until sets or replaces the deadline of the wait, unless the time is zero.
func (w wait) until(deadline time.Time) wait {
	if s := w.session; !deadline.IsZero() {
		invariants.Check(s.waits.id == w.id && s.waits.kind.timeout != nil, "a deadline is set for a wait that cannot time out")
		s.waits.hasTimeout = true
		s.loop.deadlines.Set(&s.waits.deadline, w, deadline)
	}
	return w
}

// expire is called when the deadline of the wait has passed.
func (w wait) expire() {
	s := w.session
	invariants.Check(s.waits.id == w.id, "the deadline of a wait has outlived it")
	if k := s.waits.kind; k.intercepts == nil || !k.intercepts(s, s.waits.state) {
		s.cancelWait(k.timeout)
	}
}

func (w wait) ended() bool { return w.session.waits.id != w.id }

// end ends the wait because the awaited event has occurred. It writes the kind's reply, if there is one, and resumes
// the session.
func (w wait) end() {
	s := w.session
	if w.ended() {
		return
	}
	if done := s.waits.kind.done; done != nil {
		w.reply(done)
		return
	}
	s.unblock()
	s.resumeCommands()
}

// answer ends the wait, calls finish to send the reply, and resumes the session.
func (w wait) answer(finish func()) {
	s := w.session
	if w.ended() {
		return
	}
	s.unblock()
	s.replies.Touch()
	finish()
	s.resumeCommands()
}

// reply ends the wait, and finishes the request with the reply that write produces.
func (w wait) reply(write func(s *session, state any, w *resp.Writer)) {
	s, x := w.session, w.session.waits
	w.answer(func() {
		if x.kind.blocked { // as in Redis, the slow log omits a blocking command that was not served
			s.req.args = nil
		}
		s.respondAfterWait(func(w *resp.Writer) { write(s, x.state, w) })
	})
}

// cancelWait ends the session's wait with the reply that write produces. If a result may be in flight, that reply is
// sent only if the result does not arrive.
func (s *session) cancelWait(write func(s *session, state any, w *resp.Writer)) {
	x := &s.waits
	if x.kind.tryCancel != nil && !x.kind.tryCancel(s, x.state, write) {
		s.loop.deadlines.Remove(&s.waits.deadline)
		return
	}
	wait{s, x.id}.reply(write)
}

// cancelForClose cancels the wait of a blocked client that has hung up, and reports whether the client can be closed
// now.
func (s *session) cancelForClose() bool {
	x := &s.waits
	return x.isBlocked() && (x.kind.tryCancel == nil || x.kind.tryCancel(s, x.state, nil))
}

// poll ends the wait if it is over, and reports whether it has ended.
func (w wait) poll(now time.Time) (done bool) {
	if w.ended() {
		return true
	}
	if x := &w.session.waits; !x.kind.poll(w.session, x.state, now) {
		return false
	}
	w.end()
	return true
}

// endAll ends the waits in list order.
func endAll(list []wait) {
	for _, w := range list {
		w.end()
	}
}

const unblockedByClient = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"

// Unblock implements CLIENT UNBLOCK for a client of this loop. It ends the client's wait as if it had timed out, or
// with an error. It returns false if the client is not in a wait that can be unblocked.
func (l *Loop) Unblock(id uint64, withError bool) bool {
	s := l.sessions[id]
	var reply []byte
	if withError {
		reply = []byte(unblockedByClient)
	}
	if s != nil && s.upstreams.blocked().unblock(reply) {
		return true
	}
	if s == nil || !s.waits.isBlocked() || s.waits.kind.timeout == nil {
		return false
	}
	write := s.waits.kind.timeout
	if withError {
		write = func(_ *session, _ any, w *resp.Writer) { w.Error(unblockedByClient[1 : len(unblockedByClient)-2]) }
	}
	s.cancelWait(write)
	return true
}

var forSleep = &waitKind{name: "sleep", running: true, timeout: func(_ *session, _ any, w *resp.Writer) { w.Simple(reply.OK) }}
