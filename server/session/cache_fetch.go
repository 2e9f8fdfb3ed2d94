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

// CACHE.FETCH is an ordinary read. If the value is missing or due for a refresh, the shard's waiting.Leases decide
// whether this client gets the lease to build it. A client that waits for another client's value runs the command
// again, with the remaining timeout, when that value is stored or the lease is released.

// buildWait is the state of a session that waits for another client to build a cache value.
type buildWait struct {
	waiting.BuildWaiter
	session      *session
	shard        *node.Shard
	args         [][]byte
	timeoutIndex int // index of the WAIT timeout in args
	until        time.Time
	leaseLeft    time.Duration // remaining time of the other client's lease when the wait ended
	wait         wait
}

var forValue = &waitKind{name: "value", blocked: true, timeout: writeBuildTimeout, tryCancel: func(s *session, _ any, _ func(*session, any, *resp.Writer)) bool {
	s.cancelBuildWait()
	return true
}}

// writeBuildTimeout writes the reply of a CACHE.FETCH whose wait has timed out: a miss without a lease, and the
// remaining time of the other client's lease.
func writeBuildTimeout(_ *session, state any, w *resp.Writer) {
	x, _ := state.(*buildWait)
	w.Array(4)
	w.Simple("missing")
	w.Null()
	w.Int(0)
	w.Int(x.leaseLeft.Milliseconds())
}

// cancelBuildWait removes the session from the waiters of a cache value, if it is one.
func (s *session) cancelBuildWait() {
	if x := s.buildWait; x != nil {
		s.buildWait = nil
		x.leaseLeft = x.shard.Leases.Leave(&x.BuildWaiter)
	}
}

// releaseLeases ends the cache leases and the cache wait of a client that has disconnected.
func (s *session) releaseLeases() {
	s.cancelBuildWait()
	for _, sh := range s.leaseShards {
		sh.Leases.EndOwner(s)
	}
	s.leaseShards = nil
}

// finishCacheFetch completes a CACHE.FETCH whose result the loop's reader has written to w. The reader must still hold
// the shard's lock. If the value needs building, it requests a lease and patches the token into the reply, or blocks
// the session. A follower grants no lease, and redirects the client on a miss. It returns false if the command must be
// retried later.
func (s *session) finishCacheFetch(ls *loopShard, slot int, e *Entry, args [][]byte, w *resp.Writer) bool {
	s.coldFetches = 0
	offer, offered := w.TakeOffer()
	if offered && ls.shard.Engine.Keys().InLongEntry() { // the entry might not report a change of the key to the leases
		if s.awaitLongEntry(ls) {
			return false
		}
		ls.reader.AwaitEntry()
		return s.read(ls, slot, e, args)
	}
	s.loop.metrics.fetched.count(w.Output().Prefix(maxHeaderLine))
	if !offered {
		s.finishLoopRead(ls, e, args, w)
		return true
	}
	sh := ls.shard
	if !sh.Leads() { // a replica may return stale values, but grants no leases
		if offer.Missing {
			return s.redirect(e, slot, s.notLeaderError(slot))
		}
		s.finishLoopRead(ls, e, args, w)
		return true
	}
	f, _ := command.ParseFetch(args) // the command has validated the arguments
	ask := waiting.Request{DB: s.db, Key: args[1], Term: sh.Group.LeaderTerm(), Seen: offer.Ends, Lease: time.Duration(f.Lease) * time.Millisecond, Owner: s}
	if ask.Term == 0 { // a new leader may not have applied all entries of earlier terms yet
		return s.awaitConfirmation(ls)
	}
	if sh.Engine.Keys().Importing() && !s.isImporter() { // on a standby or during an import, CACHE.FILL would be refused
		ask.Lease = 0
	}
	var x *buildWait
	if offer.Missing && f.Wait > 0 {
		x = &buildWait{session: s, shard: sh, timeoutIndex: f.WaitAt, until: time.Now().Add(time.Duration(f.Wait) * time.Millisecond)}
		x.Woken = func() { s.loop.transport.Post(x.runAgain) }
		ask.Wait = &x.BuildWaiter
	}
	token, left, waits := sh.Leases.Ask(ask)
	if waits {
		s.loop.endRead()
		x.args = resp.CloneArgs(args)
		s.buildWait, s.commandStart = x, node.Monotonic()
		x.wait = s.blockUntil(forValue, x, x.until)
		return true
	}
	if token != 0 && !slices.Contains(s.leaseShards, sh) {
		s.leaseShards = append(s.leaseShards, sh)
	}
	if offer.Missing {
		offer.Left = left.Milliseconds()
	}
	w.Truncate(min(offer.At, w.Len())) // the output is shorter if the spool was full
	w.Int(int64(token))
	w.Int(offer.Left)
	s.finishLoopRead(ls, e, args, w)
	return true
}

// runAgain ends the wait and requeues the command with its remaining timeout. It does nothing if the wait has already
// ended.
func (x *buildWait) runAgain() {
	s := x.session
	if s.closed || s.buildWait != x {
		return
	}
	s.buildWait = nil
	x.args[x.timeoutIndex] = strconv.AppendInt(nil, max(time.Until(x.until).Milliseconds(), 0), 10)
	s.requeue(x.args)
	x.wait.end()
}

// handleColdCacheFetch loads the cold key of a CACHE.FETCH and retries the command. If the key is cold again, because
// the value is large or memory is short, a worker answers the command and no lease is granted.
func (s *session) handleColdCacheFetch(ls *loopShard, slot int, e *Entry, args [][]byte) {
	if s.coldFetches++; s.coldFetches > 1 {
		s.coldFetches = 0
		s.loop.stats[e.ID].Calls++
		s.readOnWorker(ls, slot, e, args)
		return
	}
	s.warmKeyAndRetry(ls, e, args)
}

// warmKeyAndRetry blocks the session, loads the command's first key on a worker and then requeues the command. If the
// stored data is unreadable, it replies with an error instead.
func (s *session) warmKeyAndRetry(ls *loopShard, e *Entry, args [][]byte) {
	s.loop.endRead()
	args = resp.CloneArgs(args)
	sh, keys := ls.shard, []keyspace.Key{{DB: s.db, Key: args[1]}}
	var err error
	s.runOnWorker(func() {
		if sh.Use() {
			defer sh.Unuse()
			err = sh.Engine.Keys().Warm(keys)
		}
	}, func() {
		if err != nil {
			s.host.Log.Error("read failed: stored data is unreadable", "command", e.Name, "error", err)
			s.coldFetches = 0
			s.reject(e, unreadableOn(sh, err))
			return
		}
		s.requeue(args)
	})
}

// tryReleaseLease handles a CACHE.FILL by which a client reports that it failed to build the value: it releases the
// client's lease and replies 1, or 0 if the token does not hold it. ok is false for any other CACHE.FILL. If ok is true
// and done is false, the command must be retried later.
func (s *session) tryReleaseLease(e *Entry, args [][]byte) (done, ok bool) {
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
	if ready, done := s.checkLeaderRead(ls, slot, e); !ready {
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
	s.finishCommand(e, w)
	return true, true
}

// disableLeaseIfReadOnly appends LEASE 0 to a CACHE.FETCH if the user may not write the key. A lease that cannot be
// filled would keep other clients from building the value.
func (s *session) disableLeaseIfReadOnly(e *Entry, args [][]byte) [][]byte {
	if u := s.account.User(); s.origin != nil || u.Rights.Unlimited || len(args) < 2 || u.Rights.AllowsKeyIn(s.nextDB(), e.ruleCommand, args[1], rights.Write) {
		return args
	}
	if n := len(args); n > 3 && string(args[n-2]) == "LEASE" && string(args[n-1]) == "0" { // already appended before a retry
		return args
	}
	return append(slices.Clone(args), []byte("LEASE"), []byte("0"))
}

// awaitLock runs a CACHE.LOCK that waits for the lock to become free. If the client already holds the lock, it does not
// wait. awaitLock returns false if the command must be retried later.
func (s *session) awaitLock(e *Entry, args [][]byte) bool {
	if s.unfinished() > 0 {
		return false
	}
	ls, slot, why := s.route(e.Row, args)
	if why != nil {
		return s.redirect(e, slot, why)
	}
	if ready, done := s.checkLeaderRead(ls, slot, e); !ready {
		return done
	}
	s.loop.beginRead(ls)
	if ls.reader.Conflicts(e.Row, s.db, args) && s.awaitLongEntry(ls) {
		return false
	}
	w := s.writer()
	outcome, err := ls.reader.Do(e.Row, s.db, command.AskLock(args), w)
	if err != nil {
		return s.failRead(e, err)
	}
	if s.coldFetches++; outcome == engine.Cold && s.coldFetches == 1 { // the client may be the holder
		s.warmKeyAndRetry(ls, e, args)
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

// writeLockHolder writes the timeout reply of CACHE.LOCK, which names the current holder if that is in memory.
func (x *keyWait) writeLockHolder(w *resp.Writer) {
	s := x.session
	if ls := s.loop.findShardState(x.shard); ls != nil && !x.shard.Engine.Keys().InLongEntry() {
		s.loop.beginRead(ls)
		outcome, err := ls.reader.Do(x.entry.Row, x.DB, command.AskLock(x.args), w)
		s.loop.endRead()
		if err == nil && outcome == engine.Answered {
			return
		}
		w.Reset()
		w.ResetErrors()
	}
	writeUnknownLockHolder(w)
}

// writeUnknownLockHolder writes the timeout reply of CACHE.LOCK without a holder.
func writeUnknownLockHolder(w *resp.Writer) {
	w.Array(3)
	w.Int(0)
	w.Int(0)
	w.Null()
}

// IDOf returns the client ID of a cache lease's owner, or 0 if the owner is not a session.
func IDOf(owner any) uint64 {
	if s, ok := owner.(*session); ok {
		return s.id()
	}
	return 0
}
