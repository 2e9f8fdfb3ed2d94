package session

import (
	"container/heap"
	"time"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// A client waits in one way, whatever it waits for. Meanwhile it takes no further command: what has arrived stays in the parser.
//
//	begin   block names the kind, and returns the wait. The event that is to end it keeps that.
//	end     wait.answer writes the reply, or wait.end calls the kind's done for it. Then the client goes on. If the handler had returned
//	        false, the command runs again instead. A wait ends once; later calls do nothing.
//	time    The loop ends waits whose time-out has passed, and CLIENT UNBLOCK those of others: timeout writes the reply. Commands that
//	        run again have none.
//	close   A closed client no longer waits. A blocked client that has closed its sending side is closed, as in Redis, since it looks the
//	        same as one that has gone. Waits that do not count as blocked end soon by themselves, and are answered.
//
// To add a kind, write its row
//
//	forElement = &waitKind{name: "element", blocked: true, timeout: noElement}
//
// and the function that begins it. It calls blockUntil with the row, and keeps the wait where the event that ends it will look. The
// handler returns true. That event calls wait.answer with the reply. CLIENT LIST, INFO's blocked_clients, CLIENT UNBLOCK and the
// directive timeout go by the row. Clients that are blocked on keys have a row already (blocking.go).

// waitKind is a reason to wait.
type waitKind struct {
	name string
	// blocked: Redis calls such clients blocked.
	blocked bool
	// running: the command is being run, and what the client is sent meanwhile follows the reply.
	running bool
	// poll, where it is set, is asked every few milliseconds whether the wait is over. what is what block was given.
	poll func(s *session, what any, now time.Time) (over bool)
	// done writes the reply when the wait is over; nil: the command is taken once more.
	done func(s *session, what any, w *resp.Writer)
	// timeout writes the reply of a command that has waited for long enough; nil: it waits for as long as it takes.
	timeout func(s *session, what any, w *resp.Writer)
	// leave, if set, is called before a wait ends without an answer. It returns false if the answer may be on its way: then write
	// belongs to the event that the client waits for, and is called if none comes; nil: the client is to be closed.
	leave func(s *session, what any, write func(s *session, what any, w *resp.Writer)) bool
}

var (
	forRoom  = &waitKind{name: "room"}                 // in a batch
	forPause = &waitKind{name: "pause", blocked: true} // for the end of CLIENT PAUSE
	forProof = &waitKind{name: "proof"}                // that this node leads
	forWork  = &waitKind{name: "work", running: true}  // for a worker, other loops, or a transaction's place
)

// waitState is what a session waits for.
type waitState struct {
	kind   *waitKind // nil: it does not wait
	number uint64    // of the loop's waits, from 1 on
	what   any       // the kind's own
	until  time.Time // zero: for as long as it takes
	place  int       // in loop.deadlines, from 1 on; 0: it is not there
}

// isBlocked says whether Redis would call the client blocked.
func (x *waitState) isBlocked() bool { return x.kind != nil && x.kind.blocked }

// shown is the kind that INFO and CLIENT LIST report. A client of XREAD or XREADGROUP counts as blocked only once a read has found nothing.
// Until then it may not be in the queues of its keys, and $ is not resolved.
func (x *waitState) shown() *waitKind {
	if x.kind == forEntries && !x.what.(*keyWait).entries.retried {
		return forWork
	}
	return x.kind
}

// wait is one time that a client waits.
type wait struct {
	session *session
	number  uint64
}

// block has the session wait, until somebody ends the wait.
func (s *session) block(k *waitKind, what any) wait { return s.blockUntil(k, what, time.Time{}) }

// blockUntil is block with an end, unless until is zero.
func (s *session) blockUntil(k *waitKind, what any, until time.Time) wait {
	l := s.loop
	s.unblock()
	l.waits++
	w := wait{s, l.waits}
	s.waits = waitState{kind: k, number: w.number, what: what, until: until}
	if !until.IsZero() {
		heap.Push(&l.deadlines, s)
		l.setAlarm()
	}
	if k.poll != nil {
		l.addPolled(w)
	}
	return w
}

// unblock ends the session's wait, if there is one. The caller lets the session go on.
func (s *session) unblock() {
	s.forgetDeadline()
	s.waits = waitState{}
}

// forgetDeadline has the session's wait go on for as long as it takes.
func (s *session) forgetDeadline() {
	if s.waits.place > 0 {
		heap.Remove(&s.loop.deadlines, s.waits.place-1)
	}
}

func (w wait) over() bool { return w.session.waits.number != w.number }

// end ends the wait, since what was waited for has come.
func (w wait) end() {
	s := w.session
	if w.over() {
		return
	}
	if done := s.waits.kind.done; done != nil {
		w.reply(done)
		return
	}
	s.unblock()
	s.resumeCommands()
}

// answer ends the wait: finish writes the reply, and the session goes on.
func (w wait) answer(finish func()) {
	s := w.session
	if w.over() {
		return
	}
	s.unblock()
	s.lastReply = s.loop.transport.Now()
	finish()
	s.resumeCommands()
}

// reply is answer with one of the kind's functions.
func (w wait) reply(write func(s *session, what any, w *resp.Writer)) {
	s, what := w.session, w.session.waits.what
	w.answer(func() {
		s.replyLate(s.client.lastCommand, func(w *resp.Writer) { write(s, what, w) })
	})
}

// giveUp ends the session's wait, which nobody has answered, as soon as it may end.
func (s *session) giveUp(write func(s *session, what any, w *resp.Writer)) {
	x := &s.waits
	if x.kind.leave != nil && !x.kind.leave(s, x.what, write) {
		s.forgetDeadline()
		return
	}
	wait{s, x.number}.reply(write)
}

// mayClose says whether a blocked client that has hung up can be closed now.
func (s *session) mayClose() bool {
	x := &s.waits
	return x.isBlocked() && (x.kind.leave == nil || x.kind.leave(s, x.what, nil))
}

// poll implements polledWait.
func (w wait) poll(now time.Time) (done bool) {
	if w.over() {
		return true
	}
	if x := &w.session.waits; !x.kind.poll(w.session, x.what, now) {
		return false
	}
	w.end()
	return true
}

// endAll ends waits, in the order in which they were begun.
func endAll(list []wait) {
	for _, w := range list {
		w.end()
	}
}

// deadlines are a loop's sessions whose waits have an end, the next one first. It implements heap.Interface.
type deadlines []deadline

// deadline has the end beside the session: to compare two of them, no session is looked at.
type deadline struct {
	until   time.Time
	session *session
}

func (d deadlines) Len() int           { return len(d) }
func (d deadlines) Less(i, j int) bool { return d[i].until.Before(d[j].until) }

func (d deadlines) Swap(i, j int) {
	d[i], d[j] = d[j], d[i]
	d[i].session.waits.place, d[j].session.waits.place = i+1, j+1
}

func (d *deadlines) Push(x any) {
	s, _ := x.(*session)
	*d = append(*d, deadline{s.waits.until, s})
	s.waits.place = len(*d)
}

func (d *deadlines) Pop() any {
	last := len(*d) - 1
	s := (*d)[last].session
	(*d)[last] = deadline{}
	*d = (*d)[:last]
	s.waits.place = 0
	return s
}

// Waits that end by themselves are ended together: the alarm rings every few milliseconds at most. Of a crowd whose time has come,
// so many are answered in a turn that others are served, and that their replies' buffers stay few.
const (
	alarmPause = 10 * time.Millisecond
	endsEach   = 256
)

// setAlarm has endLate called when the next wait's time has come.
func (l *Loop) setAlarm() {
	if len(l.deadlines) == 0 {
		return
	}
	next := l.deadlines[0].until
	if soonest := l.lastAlarm.Add(alarmPause); next.Before(soonest) {
		next = soonest
	}
	if !l.alarmAt.IsZero() && !next.Before(l.alarmAt) {
		return // it rings before
	}
	l.alarmAt = next
	if l.alarm == nil {
		l.alarm = time.AfterFunc(time.Until(next), func() { l.transport.Post(l.endExpiredWaits) })
		return
	}
	l.alarm.Reset(time.Until(next))
}

// endExpiredWaits ends the waits whose time-outs have passed.
func (l *Loop) endExpiredWaits() {
	now := time.Now()
	l.alarmAt, l.lastAlarm = time.Time{}, now
	for n := 0; len(l.deadlines) > 0 && !now.Before(l.deadlines[0].until); n++ {
		if n == endsEach {
			l.transport.Post(l.endExpiredWaits)
			return
		}
		s := l.deadlines[0].session
		s.giveUp(s.waits.kind.timeout)
	}
	l.setAlarm()
}

// polledWait is a condition that sends no notification. The loop polls it.
type polledWait interface {
	// poll says that there is nothing more to look after.
	poll(now time.Time) (done bool)
}

const (
	firstLook   = time.Millisecond // how often is looked where there is little to look after
	looksEach   = 64               // for each so many that time is added once
	slowestLook = 10 * time.Millisecond
)

// addPolled lets the loop poll x every few milliseconds.
func (l *Loop) addPolled(x polledWait) {
	l.polled = append(l.polled, x)
	l.schedulePoll()
}

func (l *Loop) schedulePoll() {
	if l.pollScheduled || len(l.polled) == 0 {
		return
	}
	l.pollScheduled = true
	next := min(slowestLook, firstLook*time.Duration(1+len(l.polled)/looksEach))
	time.AfterFunc(next, func() { l.transport.Post(l.pollAll) })
}

func (l *Loop) pollAll() {
	list := l.polled
	l.polled = nil
	l.polling = true
	now := time.Now()
	for _, x := range list {
		if !x.poll(now) {
			l.polled = append(l.polled, x)
		}
	}
	l.polling, l.acks, l.pollScheduled = false, nil, false
	l.schedulePoll()
}

const unblockedByClient = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"

// Unblock ends another client's wait, for CLIENT UNBLOCK, as if its time had come, or with an error. It returns false if that
// client is not blocked.
func (l *Loop) Unblock(id uint64, withError bool) bool {
	s := l.sessions[id]
	var reply []byte
	if withError {
		reply = []byte(unblockedByClient)
	}
	if s != nil && s.up.unblock(reply) {
		return true
	}
	if s == nil || !s.waits.isBlocked() || s.waits.kind.timeout == nil {
		return false
	}
	write := s.waits.kind.timeout
	if withError {
		write = func(_ *session, _ any, w *resp.Writer) { w.Error(unblockedByClient[1 : len(unblockedByClient)-2]) }
	}
	s.giveUp(write)
	return true
}

var sleeping = &waitKind{name: "sleep", running: true, timeout: slept}

// sleep has the session, and no other, wait before it answers OK.
func (s *session) sleep(args [][]byte, pause time.Duration) {
	s.blockUntil(sleeping, resp.CloneArgs(args), time.Now().Add(pause))
}

// slept also notes the command where slow ones are.
func slept(s *session, what any, w *resp.Writer) {
	args, _ := what.([][]byte)
	if took := node.Monotonic() - s.begun; s.host.isSlow(took) {
		s.host.Slow.note(s, s.client.lastCommand, args, took)
	}
	w.Simple(reply.OK)
}

// begin has the session wait for a goroutine of the caller's.
func (s *session) begin(args [][]byte) (end func(reply *resp.Writer, then func())) {
	e, begun := s.client.lastCommand, s.begun
	w := s.block(forWork, nil)
	return func(reply *resp.Writer, then func()) {
		s.loop.transport.Post(func() {
			w.answer(func() {
				then()
				s.recordDuration(e, args, node.Monotonic()-begun)
				s.served(e, reply)
			})
		})
	}
}
