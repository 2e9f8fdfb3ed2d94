package session

import (
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/waiting"
)

// A client that waits for keys (BLPOP and its like) is a waiter of their shard (node.Waiters), on the node that leads it. It is there
// from the moment at which its keys were looked at. A client whose keys already have an element is served in the same way, at once.
//
// The wait ends with an element; with its time, or CLIENT UNBLOCK; or when this node does not lead the shard any more. When the keys' slot goes
// to another shard, or in a cluster to another leader, the command is run anew, for what is left of its time. In a transaction or a script
// nothing waits.

// keyWait is what a session waits for.
type keyWait struct {
	waiting.Waiter
	session *session
	entry   *Entry
	args    [][]byte
	bytes   []byte // what args alias, if room was made for them here
	shard   *node.Shard
	term    uint64 // in which this node leads the shard
	slot    int
	until   time.Time
	wait    wait

	reply resp.Writer
	late  func(s *session, what any, w *resp.Writer) // writes the reply if the claim under way brings nothing
	hung  bool                                       // the client is to be closed then
	early *waiting.Ending                            // how it has ended before the session waited

	entries entryWait // of XREAD and XREADGROUP (blocking_streams.go)
}

// mostSpare bounds what is kept for a session's next wait, in arguments and in bytes.
const mostSpare = 512

// newKeyWait begins a wait for keys. Clients that ask for work each second, in vain, so cost next to no allocation.
func (s *session) newKeyWait(e *Entry, args [][]byte) *keyWait {
	x := s.spare
	if s.spare = nil; x == nil {
		x = &keyWait{}
	}
	*x = keyWait{session: s, entry: e, args: x.args[:0], bytes: x.bytes[:0], reply: resp.Writer{Buf: x.reply.Buf[:0], RESP3: s.resp3, Spool: s.host.Spool}}
	n := 0
	for _, a := range args {
		n += len(a)
	}
	x.args, x.bytes = slices.Grow(x.args, len(args)), slices.Grow(x.bytes, n)
	for _, a := range args {
		at := len(x.bytes)
		x.bytes = append(x.bytes, a...)
		x.args = append(x.args, x.bytes[at:len(x.bytes):len(x.bytes)])
	}
	return x
}

// spareKeys keeps x for the session's next wait. Nobody else knows x any more.
func (s *session) spareKeys(x *keyWait) {
	if !x.Reads && cap(x.args) <= mostSpare && cap(x.bytes) <= mostSpare && cap(x.reply.Buf) <= mostSpare {
		s.spare = x
	}
}

// tooManyKeys answers a client that would wait for more keys than maxWatched.
const tooManyKeys = "ERR too many keys to wait for"

// neverLooked is no term: somebody has begun to wait for keys in another than that in which the loop looked last.
const neverLooked = math.MaxUint64

var forKeys = &waitKind{name: "keys", blocked: true, timeout: keysTimeout, leave: mayLeaveKeys}

// keysTimeout writes the reply of a blocking command whose time-out has passed.
func keysTimeout(_ *session, what any, w *resp.Writer) {
	if x, ok := what.(*keyWait); ok && x.Wanted.Gone {
		x.lockTaken(w)
		return
	}
	w.NullArray()
}

// mayLeaveKeys implements waitKind.leave.
func mayLeaveKeys(s *session, what any, write func(s *session, what any, w *resp.Writer)) bool {
	x, _ := what.(*keyWait)
	takes := !x.Reads || x.Group != ""
	if takes && x.entries.reading || !x.shard.Waiters.Leave(&x.Waiter) && takes {
		x.late, x.hung = write, write == nil
		return false
	}
	s.keys = nil
	x.cancelReads()
	s.spareKeys(x)
	s.begun = node.Monotonic() // to wait is no work
	return true
}

// leaveKeys ends the session's wait for keys, since its client has gone. An element that a proposed claim takes is lost with the
// connection.
func (s *session) leaveKeys() {
	if x := s.keys; x != nil {
		s.keys = nil
		x.cancelReads()
		x.shard.Waiters.Leave(&x.Waiter)
		x.wakeNext()
	}
}

// awaitKeys runs a blocking command, or returns false if it has to wait before it can look at its keys.
func (s *session) awaitKeys(e *Entry, args [][]byte) bool {
	if s.unfinished() > 0 {
		return false
	}
	ls, slot, why := s.route(e.Row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	if r, lacks := ls.lacks(slot); lacks {
		return s.awaitSlot(e, ls.shard, r)
	}
	if why := s.refusesWrite(ls.shard, e.Row); why != "" {
		return s.reject(e, why)
	}
	if ready, done := s.ready(ls, slot, e); !ready {
		return done
	}
	if inEntry(args) > node.MostEntry {
		return s.reject(e, tooLarge)
	}
	term := ls.shard.Group.LeaderTerm()
	if term == 0 { // it may not know yet all that earlier leaders have committed
		return s.awaitProof(ls)
	}
	s.loop.endRead()
	s.begun = node.Monotonic()
	s.loop.stats[e.ID].Calls++
	x := s.newKeyWait(e, args)
	x.shard, x.term, x.slot = ls.shard, term, slot
	w := s.writer()
	var ok bool
	if x.Wanted, ok = e.Row.Wants(x.args, w); ok && len(x.Wanted.Keys) > maxWatched {
		ok = false
		w.Error(tooManyKeys)
	}
	if !ok {
		s.served(e, w)
		return true
	}
	x.DB, x.Client = s.db, x
	if x.Wanted.Timeout > 0 {
		x.until = time.Now().Add(x.Wanted.Timeout)
	}
	s.keys = x
	x.enter()
	return true
}

// enter looks at the keys and has the session wait for them.
func (x *keyWait) enter() {
	s, sh, now := x.session, x.shard, x.shard.Group.Now()
	how, done, err := sh.Waiters.Add(&x.Waiter, now, false)
	if done || err != nil {
		x.entered(how, err)
		return
	}
	s.work(func() { // a key is cold
		if err = errClosing; sh.Use() {
			defer sh.Unuse()
			how, _, err = sh.Waiters.Add(&x.Waiter, now, true)
		}
	}, func() { x.workerEntered(how, err) })
}

// workerEntered is entered after a worker has read the keys. Since then the waiter may have been served, before its session waited.
func (x *keyWait) workerEntered(how waiting.Entered, err error) {
	switch x.entered(how, err); {
	case x.session.keys != x:
	case x.early != nil:
		x.ended(*x.early)
	case x.shard.Group.LeaderTerm() != x.term:
		x.leadershipLost()
	case x.session.origin == nil:
		x.session.endForbiddenWait() // its user may have other rights by now
	}
}

// entered continues a blocking command once its keys were read.
func (x *keyWait) entered(how waiting.Entered, err error) {
	s := x.session
	if err == nil && how == waiting.Waits {
		x.wait = s.blockUntil(forKeys, x, x.until)
		ls := s.loop.existing(x.shard)
		if ls == nil { // it is about to close, or has closed, since a worker looked
			s.loop.leaveShard(x.shard)
			return
		}
		if ls.waitsTerm != x.term {
			ls.waitsTerm = neverLooked
		}
		x.shard.Waiters.Serve()
		return
	}
	s.keys = nil
	if err == errClosing {
		x.runAgain()
		return
	}
	w := s.writer()
	if err != nil {
		s.host.Log.Error("a blocking command met data that cannot be read", "command", x.entry.Name, "error", err)
		w.Error(Unreadable)
	} else {
		w.Error(reply.WrongType)
	}
	s.served(x.entry, w)
}

// runAgain runs the command again, with the rest of its time-out.
func (x *keyWait) runAgain() {
	s := x.session
	if !x.until.IsZero() {
		left := max(time.Until(x.until), time.Millisecond)
		x.args[x.Wanted.TimeoutAt] = strconv.AppendFloat(nil, left.Seconds(), 'f', 3, 64)
		if x.Reads || x.Wanted.Gone {
			x.args[x.Wanted.TimeoutAt] = strconv.AppendInt(nil, left.Milliseconds(), 10)
		}
	}
	s.loop.stats[x.entry.ID].Calls-- // it is counted once more
	s.takeAgain(x.args)
}

// Reply implements node.WaitingClient.
func (x *keyWait) Reply() reply.Writer {
	x.reply.Reset()
	x.reply.ResetErrors()
	return &x.reply
}

// Ended implements node.WaitingClient.
func (x *keyWait) Ended(how waiting.Ending) {
	x.session.loop.transport.Post(func() { x.ended(how) })
}

// HasHungUp implements node.WaitingClient.
func (x *keyWait) HasHungUp() bool { return x.session.conn.HasHungUp() }

func (x *keyWait) ended(how waiting.Ending) {
	s := x.session
	if s.closed || s.keys != x {
		return
	}
	if x.Reads && how == (waiting.Ending{}) && (x.entries.reading || x.late == nil && !x.hung) {
		x.touched()
		return
	}
	if x.wait.session == nil {
		x.early = &how
		return
	}
	s.keys = nil
	s.begun = node.Monotonic()
	switch {
	case s.refusesForwarded(how.Err):
		x.wait.reply(func(_ *session, _ any, w *resp.Writer) { w.Buf = append(w.Buf, refusal...) })
	case how.Err != nil:
		x.reply.Reset()
		x.reply.Buf = ErrorReply(how.Err)
		x.wait.reply(x.write)
	case how.Taken:
		s.wrote.note(position{x.shard.ID, x.shard.Engine.AppliedIndex()})
		if took := node.Monotonic() - s.begun; s.host.isSlow(took) {
			s.host.Slow.note(s, x.entry, x.args, took)
		}
		s.spareKeys(x) // for what comes after the reply
		x.wait.reply(x.write)
	case x.hung:
		s.closeBlocked()
		x.wakeNext()
	case x.late != nil:
		x.wait.reply(x.late)
		x.wakeNext()
	default: // the slot has moved, or the claim that held the client back has brought nothing
		x.runAgain()
		x.wait.end()
	}
}

// write writes the reply that came with the element.
func (x *keyWait) write(_ *session, _ any, w *resp.Writer) {
	x.session.host.moveReply(w, &x.reply)
}

// leadershipLost ends a wait since this node does not lead the shard any more. In a cluster the command runs again, and its client is redirected
// to the new leader; if a claim is in flight, the wait ends with it. Another node, which has handed the client on, would send the
// command as it was typed: with its whole time-out, and with the $ of an XREAD.
func (x *keyWait) leadershipLost() {
	if x.session.origin != nil || x.slot == noSlot {
		x.session.giveUp(func(_ *session, _ any, w *resp.Writer) { w.Error(unblocked) })
		return
	}
	if x.shard.Waiters.Leave(&x.Waiter) {
		x.ended(waiting.Ending{Moved: true})
	}
}

// checkKeyWaits is called on each loop about every 100 ms. It ends the waits for keys that this node cannot serve any more.
func (l *Loop) checkKeyWaits() {
	look := l.host.Node.Clustered && l.ticks%slotsLook == 0
	for _, ls := range l.shards {
		if ls == nil {
			continue
		}
		if ls.shard.Leases.Any() {
			ls.shard.Leases.EndTerm(ls.shard.Group.LeaderTerm())
		}
		if !ls.shard.Waiters.Any() {
			continue
		}
		if term := ls.shard.Group.LeaderTerm(); term != ls.waitsTerm {
			ls.waitsTerm, look = term, true
		}
		ls.shard.Waiters.Serve() // what could not be proposed when it was ready
	}
	if !look {
		return
	}
	for _, s := range l.sessions {
		x := s.keys
		if x == nil || s.waits.kind != forKeys {
			continue
		}
		if x.shard.Group.LeaderTerm() != x.term {
			x.leadershipLost()
		} else if x.slot != noSlot && x.shard.Engine.SlotState(uint16(x.slot)) != keyspace.Owned && x.shard.Waiters.Leave(&x.Waiter) {
			x.ended(waiting.Ending{Moved: true})
		}
	}
}

// leaveShard ends the waits for keys of a shard that is about to close.
func (l *Loop) leaveShard(sh *node.Shard) {
	for _, s := range l.sessions {
		if x := s.keys; x != nil && x.shard == sh && s.waits.kind == forKeys && sh.Waiters.Leave(&x.Waiter) {
			x.ended(waiting.Ending{Moved: true})
		}
		if x := s.build; x != nil && x.shard == sh {
			sh.Leases.Leave(&x.BuildWaiter)
			x.runAgain()
		}
		if i := slices.Index(s.leasing, sh); i >= 0 {
			s.leasing = slices.Delete(s.leasing, i, i+1)
			sh.Leases.EndOwner(s)
		}
	}
}
