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

// A client of XREAD or XREADGROUP with BLOCK takes nothing from anybody. It is entered as a waiter of its keys, and then a worker
// looks whether there is something. If not, it waits until one of the keys is touched, and is entered and looks again. An entry that
// is added in between is not missed: it touches a key on which the client already waits.
//
// XREADGROUP changes its group, so what it finds goes through the log. Whether there is something is found out by a read.

// entryWait is what keyWait knows besides, for a client that waits for entries.
type entryWait struct {
	reading   bool          // a worker looks
	cancelled chan struct{} // closed if the client goes meanwhile: a read that has not begun does not begin
	changed   bool          // a key was touched meanwhile
	looks     int           // how often the client was to look again
	retried   bool          // an earlier read has found nothing
	next      time.Duration // in which a pending entry may be claimed; 0: nobody knows
	tracked   bool          // the keys are noted for the client before each look (CLIENT TRACKING)
}

// forEntries is the kind while a worker looks. The wait cannot end before the worker has finished, since the worker may be taking
// entries.
var forEntries = &waitKind{name: "keys", blocked: true, running: true, timeout: keysTimeout, leave: mayLeaveKeys}

// awaitEntries runs XREAD or XREADGROUP with BLOCK, or returns false if it has to wait before it can look at its keys.
func (s *session) awaitEntries(e *Entry, args [][]byte, keys int) bool {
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
	if why := s.refusesWrite(ls.shard, e.Row); why != "" && e.Row.Flags&command.Write != 0 {
		return s.reject(e, why)
	}
	if ready, done := s.ready(ls, slot, e); !ready {
		return done
	}
	if inEntry(args) > node.MostEntry {
		return s.reject(e, tooLarge)
	}
	if keys > maxWatched {
		return s.reject(e, tooManyKeys)
	}
	term := ls.shard.Group.LeaderTerm()
	if term == 0 {
		return s.awaitProof(ls)
	}
	s.loop.endRead()
	s.begun = node.Monotonic()
	s.loop.stats[e.ID].Calls++
	x := &keyWait{session: s, entry: e, args: resp.CloneArgs(args), shard: ls.shard, term: term, slot: slot}
	x.Wanted, _ = command.WantsEntries(e.Row, x.args) // they were read before
	x.DB, x.Reads = s.db, true
	x.entries.tracked = s.tracks != nil && s.tracks.next()
	if x.Wanted.Timeout > 0 {
		x.until = time.Now().Add(x.Wanted.Timeout)
	}
	x.readEntries()
	return true
}

// readEntries registers the client again, and reads the entries that there are for it.
func (x *keyWait) readEntries() {
	s, sh := x.session, x.shard
	x.Waiter = x.reader()
	x.entries.reading, x.entries.changed = true, false
	left := make(chan struct{})
	x.entries.cancelled = left
	if s.keys == x {
		s.waits.kind = forEntries
	} else {
		s.keys = x
		x.wait = s.blockUntil(forEntries, x, x.until)
	}
	if x.entries.retried && x.entries.tracked && s.tracks != nil { // the change that came has taken the note away
		s.noteKeys(x.entry, x.args)
	}
	found := &entryReply{Writer: s.host.newWriter(s.resp3)}
	places := s.host.Workers.places
	if x.Group != "" {
		places = s.host.Workers.entries
	}
	s.host.Workers.runAt(places, left, func() {
		err := errClosing
		if sh.Use() {
			var how waiting.Entered
			if how, _, err = sh.Waiters.Add(&x.Waiter, sh.Group.Now(), true); err == nil && how != waiting.Left {
				begun := node.Monotonic()
				err = x.read(found)
				found.took = node.Monotonic() - begun
			}
			sh.Unuse()
		}
		s.loop.transport.Post(func() { x.entriesRead(found, err) })
	})
}

// cancelReads is called when the client stops waiting. Otherwise reads that wait for a worker would pile up.
func (x *keyWait) cancelReads() {
	if x.entries.reading {
		close(x.entries.cancelled)
	}
}

// reader is a waiter that has not been entered yet.
func (x *keyWait) reader() waiting.Waiter {
	group := ""
	if x.entry.Row.Flags&command.Write != 0 {
		group = " " + string(x.Wanted.Group) // which may be empty
	}
	return waiting.Waiter{DB: x.DB, Wanted: x.Wanted, Reads: true, Group: group, Client: x}
}

// wakeNext wakes the next consumer of a group, because this one may have been notified, and leaves.
func (x *keyWait) wakeNext() {
	if x.Group != "" {
		x.shard.Waiters.Recheck(x.DB, x.Wanted.Keys)
	}
}

// entryReply is the reply, or after which IDs nothing has come.
type entryReply struct {
	*resp.Writer
	waits bool
	ids   [][]byte
	wrote bool
	next  time.Duration // in which a pending entry may be claimed; 0: nobody knows
	took  time.Duration
}

// Waits implements command.StreamWaiter.
func (r *entryReply) Waits(ids [][]byte) { r.waits, r.ids = true, ids }

// Begin implements engine.Replies.
func (r *entryReply) Begin(int) reply.Writer { return r }

// End implements engine.Replies.
func (r *entryReply) End(int) {}

// read runs the command, on a worker.
func (x *keyWait) read(to *entryReply) error {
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
		to.next = time.Duration(-n) * time.Millisecond
		return nil
	}
	if x.entries.retried && x.HasHungUp() { // what it took would be pending for nobody; its session is about to close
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
		return nil // the client has its reply
	}
	switch n := integerReply(news.Buf); {
	case to.waits:
		to.next = time.Duration(max(-n, 0)) * time.Millisecond
	case n == command.News:
		sh.Waiters.Recheck(x.DB, x.Wanted.Keys) // COUNT has left something
	}
	return nil
}

// entriesRead answers the client, or lets it wait again.
func (x *keyWait) entriesRead(found *entryReply, err error) {
	s := x.session
	x.entries.reading = false
	if s.closed || s.keys != x {
		return
	}
	var refusal engine.Refusal
	again := errors.As(err, &refusal) || errors.Is(err, errClosing) || errors.Is(err, raftfsm.ErrNotLeader)
	if err == nil && found.waits {
		if found.ids != nil {
			copy(x.args[len(x.args)-len(found.ids):], found.ids)
		}
		x.entries.retried, x.entries.next = true, found.next
	}
	switch nothing := again || err == nil && found.waits; {
	case nothing && (x.late != nil || x.hung):
		x.endLateWait()
		return
	case nothing && !again && x.entries.changed:
		x.readEntries()
		return
	case nothing && !again:
		x.awaitChange()
		return
	}
	s.keys = nil
	failed := err != nil || found.Errors() > 0
	if told := !x.shard.Waiters.Leave(&x.Waiter); told || failed && x.entries.retried {
		x.wakeNext()
	}
	x.wait.answer(func() {
		if again {
			x.runAgain()
			return
		}
		x.answer(found, err)
	})
}

// awaitChange lets the client wait until a key is touched.
func (x *keyWait) awaitChange() {
	s := x.session
	s.waits.kind = forKeys
	s.deliverDelayed()
	ls := s.loop.existing(x.shard)
	if ls == nil { // the loop has dropped the shard meanwhile
		s.loop.leaveShard(x.shard)
		return
	}
	if ls.waitsTerm != x.term {
		ls.waitsTerm = neverLooked
	}
	if x.shard.Group.LeaderTerm() != x.term {
		x.leadershipLost() // while the worker looked
		return
	}
	if x.Wanted.Claims {
		x.lookAgainIn(x.entries.next)
	}
}

// Bounds of how often a client with CLAIM looks for pending entries.
const (
	shortestLook = 10 * time.Millisecond
	longestLook  = 10 * time.Second
)

// lookAgainIn has a client of XREADGROUP with CLAIM look again once an entry may be claimed. Those that others are given meanwhile may be claimed
// after the time that the client has said.
func (x *keyWait) lookAgainIn(next time.Duration) {
	if next == 0 || next > x.Wanted.Idle {
		next = max(x.Wanted.Idle, 100*time.Millisecond)
	}
	s := x.session
	x.entries.looks++
	looks := x.entries.looks
	time.AfterFunc(min(max(next, shortestLook), longestLook), func() {
		s.loop.transport.Post(func() {
			if !s.closed && s.keys == x && !x.entries.reading && x.entries.looks == looks && x.shard.Waiters.Leave(&x.Waiter) { // otherwise it was notified
				x.readEntries()
			}
		})
	})
}

// endLateWait ends a wait whose time-out has passed while a worker was reading, which has found nothing.
func (x *keyWait) endLateWait() {
	s := x.session
	s.keys = nil
	s.begun = node.Monotonic()
	x.shard.Waiters.Leave(&x.Waiter)
	x.wakeNext()
	if x.hung {
		s.closeBlocked()
		return
	}
	x.wait.reply(x.late)
}

// answer writes what was found.
func (x *keyWait) answer(found *entryReply, err error) {
	s := x.session
	w := s.writer()
	switch {
	case err != nil && found.wrote:
		w.Buf = append(w.Buf, ErrorReply(err)...)
	case err != nil:
		s.host.Log.Error("a read met data that cannot be read", "command", x.entry.Name, "error", err)
		w.Error(Unreadable)
	default:
		if found.wrote {
			s.wrote.note(position{x.shard.ID, x.shard.Engine.AppliedIndex()})
		}
		s.host.moveReply(w, found.Writer)
	}
	s.recordDuration(x.entry, x.args, found.took)
	s.served(x.entry, w)
}

// touched has the client look again, since a key was touched.
func (x *keyWait) touched() {
	if x.entries.reading {
		x.entries.changed = true
		return
	}
	x.readEntries()
}
