package session

import (
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/panics"
	"github.com/larder-db/larder/internal/reads"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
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

// read runs a read command, on the loop if possible. Behind unfinished calls it joins the open batch. Cold keys are fetched and
// expired keys deleted first, and long reads go to a worker.
func (s *session) read(r *request) step {
	row := r.entry.Row
	ls, st := s.locate(r)
	if st != proceed {
		return st
	}
	if r.awaitsCalls && s.viewReads.Len() > 0 {
		return retry
	}
	if s.unfinished() > 0 && (row.Builds || s.localCalls() > 0) { // calls on other shards do not matter
		return s.readBehindCalls(r, ls, row, r.args)
	}
	if !r.onFollower && ls.shard.Leads() && s.joinsLaterWrite(r, ls) {
		if st = s.joinBatch(r, ls, row, r.args, s.batchReads.Judge(shardData{ls}, row, r.db, r.args, s.unfinished())); st != proceed {
			return st
		}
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
	if ls.reader.Conflicts(row, s.db, r.args) {
		if s.awaitLongEntry(r, ls) == retry {
			return retry
		}
		if !row.Builds { // only the loop grants leases
			return s.readOnWorker(r, ls)
		}
		if s.beginReadBetweenEntries(r, ls) == retry {
			return retry
		}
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

// skipsExpired reports whether a read treats expired keys as absent instead of having them deleted: if it may be stale, while the
// shard keeps them (as during an import), and after maxExpiryRounds.
func (r *request) skipsExpired(sh *node.Shard) bool {
	return !r.onFollower && (!sh.Leads() || sh.KeepsDue() || r.expiryRounds >= maxExpiryRounds)
}

// readAfterExpiry proposes the deletion of the command's expired keys and hash fields, and adds the read behind it. If the read
// cannot join a batch, it is retried after the deletion. A worker then uses the log's clock, so that the read does not wait again
// if fields keep expiring.
func (s *session) readAfterExpiry(r *request, ls *loopShard) step {
	row, size := r.entry.Row, entrySize(r.args) // the deletion is no larger than the command
	foundDue := r.foundDue
	r.foundDue = false
	if size > node.MostEntry {
		return s.reject(r, tooLarge)
	}
	cost := s.batchReads.Judge(shardData{ls}, row, r.db, r.args, s.unfinished())
	s.loop.endRead()
	at, err := row.KeyPositions(r.args, nil)
	if err != nil || len(at) == 0 {
		return s.addReadToBatch(r, ls, row, r.args)
	}
	held, st := s.takeReadShare(ls, r.args)
	if st != proceed {
		r.foundDue = foundDue
		return st
	}
	b := ls.openBatch(size)
	if b == nil {
		ls.returnShare(held)
		return s.awaitBatchRoom(ls)
	}
	b.heldWork += held
	s.host.trace("expiry")
	b.commands.AddWrite(s.host.expireRow, r.db, expireArgs(at, r.args))
	b.pending = append(b.pending, pendingReply{call: call{caller: r.caller, session: s.loop.discard, slot: noSlot, entry: s.host.expireEntry}})
	if s.addRead(r, b, row, r.args, cost) {
		return inFlight
	}
	deletion := &b.pending[len(b.pending)-1]
	deletion.session, deletion.seq = s, s.replies.Issue()
	r.awaitsCalls, r.expiryApplied = true, !row.Builds
	if row.Builds {
		r.expiryRounds++
	}
	return retry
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
	if s.viewReads.Len() > 0 { // a session runs one long read at a time
		r.awaitsCalls = true
		return retry
	}
	if r.onFollower && r.entry.Row.Builds { // the leader may have a lease to grant
		return s.leaveToLeader(r)
	}
	if (r.onFollower || r.verdict == reads.Bypassed) && !r.needsWorker {
		r.needsWorker = true
		if st := s.admitRead(r, ls); st != proceed {
			return st
		}
	}
	o := engine.ReadOptions{Past: r.skipsExpired(ls.shard)}
	if r.expiryApplied {
		o.Now, r.expiryApplied = ls.shard.Engine.Clock(), false
	}
	return s.readOnView(r, ls, r.entry.Row, r.args, o)
}
