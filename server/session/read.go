package session

import (
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

const Unreadable = "ERR the data cannot be read from disk: see the server's log"

// tooManyChanges answers a read over a view for which writers would have to save too many old versions.
const tooManyChanges = "ERR too many keys were changed while the command was reading: use SCAN or smaller requests, or raise maxmemory"

// readFailure returns the error reply for a read that has failed on a worker, and logs unreadable data.
func (h *Host) readFailure(command string, err error) string {
	if errors.Is(err, keyspace.ErrViewLimit) {
		return tooManyChanges
	}
	h.Log.Error("a read met data that cannot be read", "command", command, "error", err)
	return Unreadable
}

// mostDueFetches is how often a CACHE.FETCH has the log delete its key. Where that has no room for it, the answer goes by the clock here.
const mostDueFetches = 2

const (
	// unweighedRides is how many unfinished calls a session has before its further reads that ride are weighed.
	unweighedRides = 32
	// mostRiding is how many bytes the values may have that they read, before further reads wait for the calls.
	mostRiding = 8 << 20
)

// errClosing says that the shard that a read needs is about to close here.
var errClosing = errors.New("the shard closes")

// read answers a read at once where it can.
func (s *session) read(ls *loopShard, slot int, e *Entry, args [][]byte) bool {
	long := e.Row.Flags&command.LongRead != 0
	if s.unfinished() > 0 {
		if long || e.Row.Flags&command.Fast == 0 && ls.reader.Bulky(e.Row, s.db, args) {
			return false
		}
		if s.unfinished() < unweighedRides {
			s.riding = 0 // a client that always has something unfinished begins anew too
		} else {
			s.loop.endRead()
			if s.riding += ls.reader.Bytes(e.Row, s.db, args); s.riding > mostRiding { // the replies of a batch are made all at once
				return false
			}
		}
		return s.ride(ls, slot, e, e.Row, args)
	}
	s.riding = 0
	if ls.shard.Leads() || !s.mayReadStale() {
		if ready, done := s.ready(ls, slot, e); !ready {
			return done
		}
	}
	if long || s.settled {
		s.loop.stats[e.ID].Calls++
		s.detach(ls, slot, e, args)
		return true
	}
	s.loop.beginRead(ls)
	w, outcome, err := s.tryRead(ls, e.Row, args)
	if err != nil {
		return s.failRead(e, err)
	}
	switch outcome {
	case engine.Cold:
		if e.Row.Builds {
			s.fetchCold(ls, slot, e, args)
			return true
		}
		if s.awaitCold(ls, e.Row, args) {
			return false
		}
		s.loop.stats[e.ID].Calls++
		s.detach(ls, slot, e, args)
		return true
	case engine.NotOwned:
		return s.awaitSlot(e, ls.shard, ls.reader.Refusal())
	case engine.Due:
		if e.Row.Builds {
			s.dueFetches++
		}
		if s.dueFetches <= mostDueFetches {
			return s.readAfterExpiry(ls, slot, e, args)
		}
		w = s.writer()
		if _, err = ls.reader.DoPast(e.Row, s.db, args, w); err != nil {
			return s.failRead(e, err)
		}
	}
	s.dueFetches = 0
	if e.Row.Builds {
		return s.fetched(ls, slot, e, args, w)
	}
	s.answeredAtOnce(ls, e, args, w)
	return true
}

// answeredAtOnce counts what the loop's reader has answered, and sends it.
func (s *session) answeredAtOnce(ls *loopShard, e *Entry, args [][]byte, w *resp.Writer) {
	s.loop.stats[e.ID].Calls++
	took := s.loop.lap()
	s.recordDuration(e, args, took)
	s.countKeys(s.db, e, args, took, w.Len())
	s.loop.countLookups(ls.reader.Lookups())
	s.host.publishMisses(ls.reader.Missed())
	s.served(e, w)
}

// try runs a write that often changes nothing as a read. Only if it would change something, or cannot be answered at once, it goes to
// the log: a flood of refused requests costs no sync.
func (s *session) try(e *Entry, args [][]byte) bool {
	ls, slot, why := s.route(e.Row, args)
	if why != nil {
		return s.write(e, args)
	}
	s.loop.beginRead(ls)
	ls.reader.SetNoTouch(s.client.NoTouch)
	ls.reader.SetImporter(s.imports())
	w := s.writer()
	outcome, err := ls.reader.Do(e.Row, s.db, args, w)
	switch {
	case err != nil:
		return s.failRead(e, err)
	case outcome != engine.Answered:
		return s.write(e, args)
	}
	if ready, done := s.ready(ls, slot, e); !ready { // the log needs no proof of leadership, but this answer does
		return done
	}
	if isRefusal(e.Row, args, w.Buf) {
		s.loop.refusals.note(s.db, args[1], s.loop.lapped)
	}
	s.answeredAtOnce(ls, e, args, w)
	return true
}

// ride puts a read into the open batch of its shard, after the connection's unfinished writes, if it can.
func (s *session) ride(ls *loopShard, slot int, e *Entry, row *command.Command, args [][]byte) bool {
	// Reads in a batch count as uses. Forwarded calls are answered in an order of their own: none comes between them.
	if s.up != nil || s.client.NoTouch || !ls.shard.Leads() {
		return false
	}
	s.loop.endRead()
	b := ls.batch(0)
	if b == nil {
		return s.stall(ls)
	}
	b.commands.Add(engine.Call{Row: row, DB: s.db, Local: true, Importer: s.imports()}, args)
	s.expect(b, slot, e)
	return true
}

// ready says whether the shard's leader, this node, may answer a read now. Where not, done is what the command's handler returns.
func (s *session) ready(ls *loopShard, slot int, e *Entry) (ready, done bool) {
	switch ls.readiness(s.arrived) {
	case unproven:
		return false, s.awaitProof(ls)
	case notHere:
		return false, s.redirect(e, slot, s.servedElsewhere(slot))
	}
	s.loop.leaderFound(ls.shard.ID)
	return true, true
}

// failRead ends the process: what Apply has made cannot be read.
func (s *session) failRead(e *Entry, err error) bool {
	s.loop.endRead()
	s.host.Node.Fatal(fmt.Errorf("the data cannot be read: %w", err))
	return s.reject(e, "ERR the data cannot be read")
}

// readAfterExpiry has the log delete the command's keys whose time has come, and fields of hashes, and runs the read after it. A read
// that may be long must not ride in a batch, which holds the lock: it waits for the deletion, and is given again. Then it goes by the
// log's clock: if fields end all the time, it must not wait for each. CACHE.FETCH is given again too, since the loop grants leases.
func (s *session) readAfterExpiry(ls *loopShard, slot int, e *Entry, args [][]byte) bool {
	s.loop.endRead()
	if inEntry(args) > node.MostEntry {
		return s.reject(e, tooLarge)
	}
	b := ls.batch(inEntry(args)) // the deletion's arguments are no more
	if b == nil {
		return s.stall(ls)
	}
	if at, err := e.Row.KeyPositions(args, nil); err == nil && len(at) > 0 {
		b.commands.AddWrite(s.host.expireRow, s.db, expireArgs(at, args))
		long := e.Row.Flags&command.LongRead != 0 || e.Row.Flags&command.Fast == 0 && ls.reader.Bulky(e.Row, s.db, args)
		if long || e.Row.Builds {
			s.settled = long
			b.pending = append(b.pending, pendingReply{session: s, number: s.issued, slot: noSlot, entry: s.host.expireEntry, silent: true})
			s.issued++
			return false
		}
		b.pending = append(b.pending, pendingReply{session: s.loop.discard, slot: noSlot, entry: s.host.expireEntry})
	}
	b.commands.AddRead(e.Row, s.db, args)
	s.expect(b, slot, e)
	return true
}

func expireArgs(at []int, args [][]byte) [][]byte {
	out := [][]byte{[]byte(node.ExpireCommand)}
	for _, i := range at {
		out = append(out, args[i])
	}
	return out
}

// detach has a worker answer a read that may wait for the disk or take long.
func (s *session) detach(ls *loopShard, slot int, e *Entry, args [][]byte) {
	s.loop.endRead()
	args = resp.CloneArgs(args)
	db, resp3 := s.db, s.resp3
	sh := ls.shard
	var due bool
	var err error
	var took time.Duration
	w := s.host.newWriter(resp3)
	settled := s.settled
	s.settled = false
	past, imports := !sh.Leads() || sh.KeepsDue(), s.imports() // where nobody deletes what is due, it is left out
	s.workInto(w, func() {
		if !sh.Use() {
			err = errClosing
			return
		}
		defer sh.Unuse()
		begun, now := node.Monotonic(), sh.Group.Now()
		if settled {
			now = sh.Engine.Clock()
		}
		now = keyspace.Moment(now, imports)
		if past {
			err = sh.Engine.DetachedPast(e.Row, db, args, now, sh.Node.Random(), w)
		} else {
			due, err = sh.Engine.Detached(e.Row, db, args, now, sh.Node.Random(), w)
		}
		took = node.Monotonic() - begun
	}, func() {
		var refusal engine.Refusal
		if due || errors.Is(err, errClosing) || errors.As(err, &refusal) {
			s.loop.stats[e.ID].Calls-- // it is run and counted once more
		} else {
			s.recordDuration(e, args, took)
		}
		switch {
		case errors.Is(err, errClosing):
			s.takeAgain(args) // another shard, or another node, has taken its place
		case errors.As(err, &refusal):
			if !s.awaitSlot(e, sh, refusal) {
				s.takeAgain(args)
			}
		case err != nil:
			// The rest of the data is served on; a write that needs what cannot be read ends the process.
			s.reject(e, s.host.readFailure(e.Name, err))
		case due && sh.Ctx.Err() != nil: // the loop has dropped the shard, and nobody would propose the deletion
			s.takeAgain(args)
		case due:
			if !s.readAfterExpiry(ls, slot, e, args) {
				s.takeAgain(args)
			}
		default:
			s.host.endReply(w)
			if w.Errors() > 0 {
				s.loop.stats[e.ID].Failed++
				s.host.Errors.count(w.ErrorCode())
			}
			s.loop.addLookups(w)
			s.countKeys(db, e, args, took, w.Len())
			if s.silent() {
				s.client.skipNext = false
				return
			}
			s.send(w.Output())
			s.checkOutput()
		}
	})
}
