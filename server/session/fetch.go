package session

import (
	"bytes"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/waiting"
)

// CACHE.FETCH is a read like others. Where it finds no value, or one that should be built anew, the shard's leases say whether this
// client builds it (node.Leases). A client that waits for another one's value runs the command again when that is stored or given up,
// for the rest of its time-out.

// buildWait is a client that waits for a value.
type buildWait struct {
	waiting.BuildWaiter
	session *session
	shard   *node.Shard
	args    [][]byte
	waitAt  int // the place of WAIT's time
	until   time.Time
	left    time.Duration // for which somebody else still had the right to build it, when the client waited no more
	wait    wait
}

var forValue = &waitKind{name: "value", blocked: true, timeout: buildTimeout, leave: func(s *session, _ any, _ func(*session, any, *resp.Writer)) bool {
	s.leaveBuild()
	return true
}}

// buildTimeout writes the reply of CACHE.FETCH when its time to wait has passed.
func buildTimeout(_ *session, what any, w *resp.Writer) {
	x, _ := what.(*buildWait)
	w.Array(4)
	w.Simple("missing")
	w.Null()
	w.Int(0)
	w.Int(x.left.Milliseconds())
}

// leaveBuild has the session wait for no value any more.
func (s *session) leaveBuild() {
	if x := s.build; x != nil {
		s.build = nil
		x.left = x.shard.Leases.Leave(&x.BuildWaiter)
	}
}

// leaveLeases ends the leases of a client that has gone.
func (s *session) leaveLeases() {
	s.leaveBuild()
	for _, sh := range s.leasing {
		sh.Leases.EndOwner(s)
	}
	s.leasing = nil
}

// fetched goes on when a CACHE.FETCH was answered by the loop's reader, which still holds the state as it was. It returns false if the
// command has to wait and be given again.
func (s *session) fetched(ls *loopShard, slot int, e *Entry, args [][]byte, w *resp.Writer) bool {
	s.coldFetches = 0
	s.loop.figures.fetched.count(w.Output().Prefix(maxHeaderLine))
	offer, offered := w.TakeOffer()
	if !offered {
		s.answeredAtOnce(ls, e, args, w)
		return true
	}
	sh := ls.shard
	if !sh.Leads() { // a replica may return old values, and has no leases
		if offer.Missing {
			return s.redirect(e, slot, s.servedElsewhere(slot))
		}
		s.answeredAtOnce(ls, e, args, w)
		return true
	}
	f, _ := command.ParseFetch(args) // the command has read them
	ask := waiting.Request{DB: s.db, Key: args[1], Term: sh.Group.LeaderTerm(), Seen: offer.Ends, Lease: time.Duration(f.Lease) * time.Millisecond, Owner: s}
	if ask.Term == 0 { // it may not know yet all that earlier leaders have committed
		return s.awaitProof(ls)
	}
	if sh.Engine.Keys().Importing() && !s.imports() { // a standby, or an import: CACHE.FILL would be refused
		ask.Lease = 0
	}
	var x *buildWait
	if offer.Missing && f.Wait > 0 {
		x = &buildWait{session: s, shard: sh, waitAt: f.WaitAt, until: time.Now().Add(time.Duration(f.Wait) * time.Millisecond)}
		x.Woken = func() { s.loop.transport.Post(x.runAgain) }
		ask.Wait = &x.BuildWaiter
	}
	token, left, waits := sh.Leases.Ask(ask)
	if waits {
		s.loop.endRead()
		x.args = resp.CloneArgs(args)
		s.build, s.begun = x, node.Monotonic()
		x.wait = s.blockUntil(forValue, x, x.until)
		return true
	}
	if token != 0 && !slices.Contains(s.leasing, sh) {
		s.leasing = append(s.leasing, sh)
	}
	if offer.Missing {
		offer.Left = left.Milliseconds()
	}
	w.Truncate(min(offer.At, w.Len())) // the output is shorter if the spool was full
	w.Int(int64(token))
	w.Int(offer.Left)
	s.answeredAtOnce(ls, e, args, w)
	return true
}

// runAgain runs the command again, with the rest of its time to wait.
func (x *buildWait) runAgain() {
	s := x.session
	if s.closed || s.build != x {
		return
	}
	s.build = nil
	x.args[x.waitAt] = strconv.AppendInt(nil, max(time.Until(x.until).Milliseconds(), 0), 10)
	s.takeAgain(x.args)
	x.wait.end()
}

// fetchCold has a worker bring the key of a CACHE.FETCH, which is run again then. Where that does not help, since the value is long or memory
// is short, the worker answers it, and nobody is asked to build it.
func (s *session) fetchCold(ls *loopShard, slot int, e *Entry, args [][]byte) {
	if s.coldFetches++; s.coldFetches > 1 {
		s.coldFetches = 0
		s.loop.stats[e.ID].Calls++
		s.detach(ls, slot, e, args)
		return
	}
	s.warm(ls, e, args)
}

// warm has a worker bring the key of a command, which is run again then.
func (s *session) warm(ls *loopShard, e *Entry, args [][]byte) {
	s.loop.endRead()
	args = resp.CloneArgs(args)
	sh, keys := ls.shard, []keyspace.Key{{DB: s.db, Key: args[1]}}
	var err error
	s.work(func() {
		if sh.Use() {
			defer sh.Unuse()
			err = sh.Engine.Keys().Warm(keys)
		}
	}, func() {
		if err != nil {
			s.host.Log.Error("a read met data that cannot be read", "command", e.Name, "error", err)
			s.coldFetches = 0
			s.reject(e, Unreadable)
			return
		}
		s.takeAgain(args)
	})
}

// giveUpBuild answers a CACHE.FILL that says that its client has failed to build the value. ok is false of any other.
func (s *session) giveUpBuild(e *Entry, args [][]byte) (done, ok bool) {
	token, gives := command.GivesUp(args)
	if !gives {
		return false, false
	}
	if s.unfinished() > 0 {
		return false, true
	}
	ls, slot, why := s.route(e.Row, args)
	if why != nil {
		return s.redirect(e, slot, why), true
	}
	if ready, done := s.ready(ls, slot, e); !ready {
		return done, true
	}
	s.loop.endRead()
	s.loop.stats[e.ID].Calls++
	w := s.writer()
	if ls.shard.Leases.GiveUp(s.db, args[1], token) {
		w.Int(1)
	} else {
		w.Int(0)
	}
	s.served(e, w)
	return true, true
}

// onlyLooks turns a CACHE.FETCH into a plain read if its user may not write the key: a lease would keep other clients from building
// the value.
func (s *session) onlyLooks(e *Entry, args [][]byte) [][]byte {
	if u := s.account.User(); s.origin != nil || u.Rights.Unlimited || len(args) < 2 || u.Rights.AllowsKey(e.right, args[1], rights.Write) {
		return args
	}
	if n := len(args); n > 3 && string(args[n-2]) == "LEASE" && string(args[n-1]) == "0" { // it has waited, and is run again
		return args
	}
	return append(slices.Clone(args), []byte("LEASE"), []byte("0"))
}

// awaitLock runs a CACHE.LOCK whose client waits until the lock is free. If the client already holds the lock, it does not wait.
func (s *session) awaitLock(e *Entry, args [][]byte) bool {
	if s.unfinished() > 0 {
		return false
	}
	ls, slot, why := s.route(e.Row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	if ready, done := s.ready(ls, slot, e); !ready {
		return done
	}
	s.loop.beginRead(ls)
	w := s.writer()
	outcome, err := ls.reader.Do(e.Row, s.db, command.AskLock(args), w)
	if err != nil {
		return s.failRead(e, err)
	}
	if s.coldFetches++; outcome == engine.Cold && s.coldFetches == 1 { // it may be his own
		s.warm(ls, e, args)
		return true
	}
	s.coldFetches = 0
	own := &resp.Writer{}
	own.Bulk(args[2])
	if out := w.Output(); bytes.Equal(out.Slice(max(out.Len()-own.Len(), 0), out.Len()).Prefix(own.Len()), own.Buf) {
		return s.write(e, args)
	}
	return s.awaitKeys(e, args)
}

// lockTaken is the reply after a time-out: it names the lock's holder.
func (x *keyWait) lockTaken(w *resp.Writer) {
	s := x.session
	if ls := s.loop.existing(x.shard); ls != nil {
		s.loop.beginRead(ls)
		outcome, err := ls.reader.Do(x.entry.Row, x.DB, command.AskLock(x.args), w)
		s.loop.endRead()
		if err == nil && outcome == engine.Answered {
			return
		}
		w.Reset()
		w.ResetErrors()
	}
	lockUnknown(w)
}

// lockUnknown is that reply if the holder is not known.
func lockUnknown(w *resp.Writer) {
	w.Array(3)
	w.Int(0)
	w.Int(0)
	w.Null()
}

// IDOf is the number of the client that has the right to build a value; 0: it is none.
func IDOf(owner any) uint64 {
	if s, ok := owner.(*session); ok {
		return s.id()
	}
	return 0
}
