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

// Unreadable is the error text for a command whose stored data cannot be read.
const Unreadable = "ERR the data cannot be read from disk: see the server's log"

// tooManyChanges is the error for a read over a view for which writers would have to save too many old versions.
const tooManyChanges = "ERR too many keys were changed while the command was reading: use SCAN or smaller requests, or raise maxmemory"

// readFailure returns the error text for a read that failed on a worker, and logs unreadable data.
func (h *Host) readFailure(command string, err error) string {
	if errors.Is(err, keyspace.ErrViewLimit) {
		return tooManyChanges
	}
	h.Log.Error("read failed: stored data is unreadable", "command", command, "error", err)
	return Unreadable
}

// maxExpiryRounds limits how often one CACHE.FETCH proposes the deletion of its expired key. If the log has no room for
// the deletion, the command then treats the key as absent, by the local clock.
const maxExpiryRounds = 2

const (
	// Once a session has minCallsToMeasureReads unfinished calls, the values of further reads that it adds to a batch
	// are measured.
	minCallsToMeasureReads = 32
	// maxBatchedReadBytes limits the total size of those values. Beyond it, reads wait for the unfinished calls.
	maxBatchedReadBytes = 8 << 20
)

// errClosing reports that the local replica of a shard is closing.
var errClosing = errors.New("the shard is closing")

// read runs a read command, on the loop if possible. Behind unfinished calls it joins the open batch. Cold keys are
// fetched and expired keys deleted first, and long reads go to a worker. It returns false if the command must be
// retried later.
func (s *session) read(ls *loopShard, slot int, e *Entry, args [][]byte) bool {
	long := e.Row.Flags&command.LongRead != 0
	if s.unfinished() > 0 {
		if long || e.Row.Flags&command.Fast == 0 && ls.reader.Bulky(e.Row, s.db, args) {
			return false
		}
		if s.unfinished() < minCallsToMeasureReads {
			s.batchedReadBytes = 0 // also resets the count of a client that always has unfinished calls
		} else {
			s.loop.endRead()
			if s.batchedReadBytes += ls.reader.Bytes(e.Row, s.db, args); s.batchedReadBytes > maxBatchedReadBytes { // a batch builds all its replies at once
				return false
			}
		}
		return s.addReadToBatch(ls, slot, e, e.Row, args)
	}
	s.batchedReadBytes = 0
	if ls.shard.Leads() || !s.mayReadStale() {
		if ready, done := s.checkLeaderRead(ls, slot, e); !ready {
			return done
		}
	}
	if long || s.expiryApplied {
		s.loop.stats[e.ID].Calls++
		s.readOnWorker(ls, slot, e, args)
		return true
	}
	s.loop.beginRead(ls)
	if s.conflictsWithEntry(ls, e.Row, args) {
		if s.awaitLongEntry(ls) {
			return false
		}
		if !e.Row.Builds { // only the loop grants leases
			s.loop.stats[e.ID].Calls++
			s.readOnWorker(ls, slot, e, args)
			return true
		}
		ls.reader.AwaitEntry()
	}
	w, outcome, err := s.tryRead(ls, e.Row, args)
	if err != nil {
		return s.failRead(e, err)
	}
	switch outcome {
	case engine.Cold:
		if e.Row.Builds {
			s.handleColdCacheFetch(ls, slot, e, args)
			return true
		}
		if s.awaitCold(ls, e.Row, args) {
			return false
		}
		s.loop.stats[e.ID].Calls++
		s.readOnWorker(ls, slot, e, args)
		return true
	case engine.NotOwned:
		return s.awaitSlot(e, ls.shard, ls.reader.Refusal())
	case engine.Due:
		if e.Row.Builds {
			s.expiryRounds++
		}
		if s.expiryRounds <= maxExpiryRounds {
			return s.readAfterExpiry(ls, slot, e, args)
		}
		w = s.writer()
		if _, err = ls.reader.DoPast(e.Row, s.db, args, w); err != nil {
			return s.failRead(e, err)
		}
	}
	s.expiryRounds = 0
	if e.Row.Builds {
		return s.finishCacheFetch(ls, slot, e, args, w)
	}
	s.finishLoopRead(ls, e, args, w)
	return true
}

// finishLoopRead records the statistics of a read that the loop's reader has answered, and sends the reply.
func (s *session) finishLoopRead(ls *loopShard, e *Entry, args [][]byte, w *resp.Writer) {
	s.loop.stats[e.ID].Calls++
	took := s.loop.lap()
	s.recordDuration(e, args, took)
	s.countKeys(s.db, e, args, took, w.Len())
	s.loop.metrics.lookups[s.db].add(ls.reader.Lookups())
	s.host.publishMisses(ls.reader.Missed())
	s.finishCommand(e, w)
}

// tryAsRead runs a write that often changes nothing, such as a rate limit check, as a read first. It goes to the log
// only if it would change data or cannot be answered immediately, so a flood of refused requests causes no syncs. It
// returns false if the command must be retried later.
func (s *session) tryAsRead(e *Entry, args [][]byte) bool {
	ls, slot, why := s.route(e.Row, args)
	if why != nil {
		return s.write(e, args)
	}
	s.loop.beginRead(ls)
	if s.conflictsWithEntry(ls, e.Row, args) {
		return s.write(e, args)
	}
	ls.reader.SetNoTouch(s.client.NoTouch)
	ls.reader.SetImporter(s.isImporter())
	w := s.writer()
	outcome, err := ls.reader.Do(e.Row, s.db, args, w)
	switch {
	case err != nil:
		return s.failRead(e, err)
	case outcome != engine.Answered:
		return s.write(e, args)
	}
	if ready, done := s.checkLeaderRead(ls, slot, e); !ready { // unlike a logged write, this reply needs a leadership confirmation
		return done
	}
	if isLimitRefusal(e.Row, args, w.Buf) {
		s.loop.refusals.record(s.db, args[1], s.loop.lastLap)
	}
	s.finishLoopRead(ls, e, args, w)
	return true
}

// addReadToBatch adds a read to the shard's open batch, so that it runs after the connection's unfinished writes. The
// read is not logged. It returns false if the read must be retried later instead.
func (s *session) addReadToBatch(ls *loopShard, slot int, e *Entry, row *command.Command, args [][]byte) bool {
	// Reads in a batch always touch their keys, so NO-TOUCH excludes them. Forwarded calls are answered in their own
	// order, so no local call may come between them.
	if s.upstream != nil || s.client.NoTouch || !ls.shard.Leads() {
		return false
	}
	s.loop.endRead()
	b := ls.openBatch(0)
	if b == nil {
		return s.awaitBatchRoom(ls)
	}
	b.hasScripts = b.hasScripts || row.Flags&command.RunsScript != 0
	b.commands.Add(engine.Call{Row: row, DB: s.db, Local: true, Importer: s.isImporter()}, args)
	s.expectReply(b, slot, e)
	return true
}

// checkLeaderRead reports whether this node may answer a read as the shard's leader now. If not, it blocks the session
// or redirects the client, and done is the result that the command's handler must return.
func (s *session) checkLeaderRead(ls *loopShard, slot int, e *Entry) (ready, done bool) {
	if !ls.shard.Group.LeaseReads() || !s.readsUnderLease(ls) {
		switch ls.readiness(s.arrivedAt) {
		case unconfirmed:
			return false, s.awaitConfirmation(ls)
		case notLeader:
			return false, s.redirect(e, slot, s.notLeaderError(slot))
		}
	}
	s.loop.leaderFound(ls.shard.ID)
	return true, true
}

// failRead rejects a command whose data is unreadable, and always returns true. Unless the cause is damage on disk,
// state that Apply produced is unreadable, which ends the process.
func (s *session) failRead(e *Entry, err error) bool {
	s.loop.endRead()
	s.host.Node.FailUnlessDamaged(fmt.Errorf("the data cannot be read: %w", err))
	return s.reject(e, "ERR the data cannot be read")
}

// readAfterExpiry proposes the deletion of the command's expired keys and hash fields, and adds the read to the same
// batch. It returns false if the command must be retried later, which includes two cases in which only the deletion is
// proposed:
//
//   - A potentially long read must not run in a batch, which holds the exclusive lock. Its retry uses the log's clock,
//     so that it does not wait again if fields keep expiring.
//   - CACHE.FETCH must run on the loop, which grants the leases.
func (s *session) readAfterExpiry(ls *loopShard, slot int, e *Entry, args [][]byte) bool {
	s.loop.endRead()
	if entrySize(args) > node.MostEntry {
		return s.reject(e, tooLarge)
	}
	b := ls.openBatch(entrySize(args)) // the deletion is no larger than the command
	if b == nil {
		return s.awaitBatchRoom(ls)
	}
	if at, err := e.Row.KeyPositions(args, nil); err == nil && len(at) > 0 {
		b.commands.AddWrite(s.host.expireRow, s.db, expireArgs(at, args))
		long := e.Row.Flags&command.LongRead != 0 || e.Row.Flags&command.Fast == 0 && ls.reader.Bulky(e.Row, s.db, args)
		if long || e.Row.Builds {
			s.expiryApplied = long
			b.pending = append(b.pending, pendingReply{session: s, seq: s.issued, slot: noSlot, entry: s.host.expireEntry, silent: true})
			s.issued++
			return false
		}
		b.pending = append(b.pending, pendingReply{session: s.loop.discard, slot: noSlot, entry: s.host.expireEntry})
	}
	b.commands.AddRead(e.Row, s.db, args)
	s.expectReply(b, slot, e)
	return true
}

// expireArgs returns the internal command that deletes the keys at the given argument indexes if they have expired.
func expireArgs(at []int, args [][]byte) [][]byte {
	out := [][]byte{[]byte(node.ExpireCommand)}
	for _, i := range at {
		out = append(out, args[i])
	}
	return out
}

// readOnWorker blocks the session and runs a read that may wait for the disk or take long on a worker. The read is
// retried if its shard closes, its slot moves or its keys have expired. Any other failure is an error reply, and is not
// fatal.
func (s *session) readOnWorker(ls *loopShard, slot int, e *Entry, args [][]byte) {
	s.loop.endRead()
	args = resp.CloneArgs(args)
	db, resp3 := s.db, s.resp3
	sh := ls.shard
	var due bool
	var err error
	var took time.Duration
	w := s.host.newWriter(resp3)
	settled := s.expiryApplied
	s.expiryApplied = false
	past, imports := !sh.Leads() || sh.KeepsDue(), s.isImporter() // if expired keys are not deleted here, treat them as absent
	s.runOnWorkerInto(w, func() {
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
		if sh.FailsOver(err) {
			err = errClosing
		}
	}, func() {
		var refusal engine.Refusal
		if due || errors.Is(err, errClosing) || errors.As(err, &refusal) {
			s.loop.stats[e.ID].Calls-- // the retry counts it again
		} else {
			s.recordDuration(e, args, took)
		}
		switch {
		case errors.Is(err, errClosing):
			s.requeue(args) // another shard or node serves the keys now
		case errors.As(err, &refusal):
			if !s.awaitSlot(e, sh, refusal) {
				s.requeue(args)
			}
		case err != nil:
			s.reject(e, s.host.readFailure(e.Name, err))
		case due && sh.Ctx.Err() != nil: // the loop has dropped the shard, so the deletion cannot be proposed
			s.requeue(args)
		case due:
			if !s.readAfterExpiry(ls, slot, e, args) {
				s.requeue(args)
			}
		default:
			s.host.endReply(w)
			if w.Errors() > 0 {
				s.loop.stats[e.ID].Failed++
				s.host.Errors.count(w.ErrorCode())
			}
			s.loop.recordLookups(db, w)
			s.countKeys(db, e, args, took, w.Len())
			if s.repliesSuppressed() {
				s.client.skipNext = false
				return
			}
			s.send(w.Output())
			s.checkOutput()
		}
	})
}
