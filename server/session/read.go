package session

import (
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/panics"
	"github.com/larder-db/larder/server/internal/gather"
	"github.com/larder-db/larder/server/node"
)

// Unreadable is the error text for a command whose stored data cannot be read.
const Unreadable = gather.Unreadable

// tooManyChanges is the error for a read over a view for which writers would have to save too many old versions.
const tooManyChanges = "ERR too many keys were changed while the command was reading: use SCAN or smaller requests, or raise maxmemory"

// readFailure returns the error text for a read that failed on a worker, and logs unreadable data.
func (h *Host) readFailure(command string, err error) string {
	if errors.Is(err, keyspace.ErrViewLimit) {
		return tooManyChanges
	}
	if errors.Is(err, panics.Err) {
		return panics.Reply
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

// read runs a read command, on the loop if possible. Behind unfinished calls it joins the open batch. Cold keys are fetched and
// expired keys deleted first, and long reads go to a worker.
func (s *session) read(r *request) step {
	row := r.entry.Row
	ls, st := s.locate(r)
	if st != proceed {
		return st
	}
	if s.unfinished() > 0 && (row.Builds || s.localCalls() > 0) { // calls on other shards do not matter
		return s.readBehindCalls(r, ls)
	}
	s.batchedReadBytes = 0
	if !r.onFollower && ls.shard.Leads() && s.joinsLaterWrite(r, ls) {
		return s.addReadToBatch(r, ls, row, r.args)
	}
	if st = s.admitRead(r, ls); st != proceed {
		return st
	}
	switch {
	case r.foundDue && ls.shard.Leads():
		return s.readAfterExpiry(r, ls)
	case r.expiryApplied || row.Flags&command.LongRead != 0:
		return s.readOnWorker(r, ls)
	}
	s.loop.beginRead(ls)
	if s.conflictsWithEntry(ls, row, r.args) {
		if s.awaitLongEntry(r, ls) == retry {
			return retry
		}
		if !row.Builds { // only the loop grants leases
			return s.readOnWorker(r, ls)
		}
		ls.reader.AwaitEntry()
	}
	w, outcome, st := s.readOnLoop(r, ls, row, r.args)
	switch {
	case st != proceed:
		return st
	case outcome == engine.Answered && row.Builds:
		return s.finishCacheFetch(r, ls, w)
	case outcome == engine.Answered:
		return s.respond(r, w, s.loop.lap())
	case outcome == engine.Due:
		return s.readAfterExpiry(r, ls)
	case row.Builds && !r.loaded: // if the key is cold again, a worker answers, and no lease is granted
		return s.loadFirstKey(r, ls.shard)
	case !row.Builds && s.awaitCold(r, ls):
		return retry
	case r.tooCold:
		return s.failTooCold(r)
	}
	return s.readOnWorker(r, ls)
}

// readBehindCalls adds a read to the open batch, or lets it wait for the unfinished calls if it may take long there. CACHE.FETCH
// always waits, because only the loop grants leases.
func (s *session) readBehindCalls(r *request, ls *loopShard) step {
	row := r.entry.Row
	if row.Builds || !ls.shard.Leads() || ls.isLongRead(r) {
		return retry
	}
	if s.unfinished() < minCallsToMeasureReads {
		s.batchedReadBytes = 0 // also resets the count of a client that always has unfinished calls
	} else {
		s.loop.endRead()
		if s.batchedReadBytes += ls.reader.Bytes(row, r.db, r.args); s.batchedReadBytes > maxBatchedReadBytes { // a batch builds all its replies at once
			return retry
		}
	}
	return s.addReadToBatch(r, ls, row, r.args)
}

// isLongRead reports whether a read may take too long for a batch, which holds the exclusive lock.
func (ls *loopShard) isLongRead(r *request) bool {
	row := r.entry.Row
	return row.Flags&command.LongRead != 0 || row.Flags&command.Fast == 0 && ls.reader.Bulky(row, r.db, r.args)
}

// skipsExpired reports whether a read treats expired keys as absent instead of having them deleted: if it may be stale, while the
// shard keeps them (as during an import), and after maxExpiryRounds.
func (r *request) skipsExpired(sh *node.Shard) bool {
	return !r.onFollower && (!sh.Leads() || sh.KeepsDue() || r.expiryRounds >= maxExpiryRounds)
}

// readAfterExpiry proposes the deletion of the command's expired keys and hash fields, and adds the read to the same
// batch. In two cases the read is retried after the deletion instead:
//
//   - A potentially long read must not run in a batch. Its retry uses the log's clock, so that it does not wait again if
//     fields keep expiring.
//   - CACHE.FETCH must run on the loop, which grants the leases.
func (s *session) readAfterExpiry(r *request, ls *loopShard) step {
	s.loop.endRead()
	row, size := r.entry.Row, entrySize(r.args) // the deletion is no larger than the command
	if r.foundDue = false; size > node.MostEntry {
		return s.reject(r, tooLarge)
	}
	b := ls.openBatch(size)
	if b == nil {
		return s.awaitBatchRoom(ls)
	}
	if at, err := row.KeyPositions(r.args, nil); err == nil && len(at) > 0 {
		s.host.trace("expiry")
		b.commands.AddWrite(s.host.expireRow, r.db, expireArgs(at, r.args))
		deletion := call{caller: r.caller, session: s.loop.discard, slot: noSlot, entry: s.host.expireEntry}
		if r.expiryApplied = ls.isLongRead(r); row.Builds {
			r.expiryRounds++
		}
		if r.expiryApplied || row.Builds {
			deletion.session, deletion.seq = s, s.issued
			s.issued++
			b.pending = append(b.pending, pendingReply{call: deletion})
			return retry
		}
		b.pending = append(b.pending, pendingReply{call: deletion})
	}
	b.addRead(s.issue(r), row, r.args)
	return inFlight
}

// expireArgs returns the internal command that deletes the keys at the given argument indexes if they have expired.
func expireArgs(at []int, args [][]byte) [][]byte {
	out := [][]byte{[]byte(node.ExpireCommand)}
	for _, i := range at {
		out = append(out, args[i])
	}
	return out
}

// readOnWorker runs a read command on a worker.
func (s *session) readOnWorker(r *request, ls *loopShard) step {
	if r.onFollower && r.entry.Row.Builds { // the leader may have a lease to grant
		return s.leaveToLeader(r)
	}
	if r.onFollower && !r.needsWorker {
		r.needsWorker = true
		if st := s.admitRead(r, ls); st != proceed {
			return st
		}
	}
	o := engine.ReadOptions{Past: r.skipsExpired(ls.shard)}
	if r.expiryApplied {
		o.Now, r.expiryApplied = ls.shard.Engine.Clock(), false
	}
	r.keepArgs()
	return s.startWorkerRead(s.newWorkerRead(r, ls, r.entry.Row, r.args, o))
}
