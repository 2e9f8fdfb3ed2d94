package session

import (
	"bytes"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/waiting"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// CACHE.FETCH is an ordinary read. If the value is missing or due for a refresh, the shard's waiting.Leases decide
// whether this client gets the lease to build it. A client that waits for another client's value runs the command
// again, with the remaining timeout, when that value is stored or the lease is released.

// buildWait is the state of a session that waits for another client to build a cache value.
type buildWait struct {
	waiting.BuildWaiter
	session      *session
	shard        *node.Shard
	timeoutIndex int // index of the WAIT timeout in the request's arguments
	until        time.Time
	leaseLeft    time.Duration // remaining time of the other client's lease when the wait ended
	wait         wait
}

var forValue = &waitKind{name: "value", blocked: true, timeout: writeBuildTimeout, tryCancel: func(s *session, _ any, _ func(*session, any, *resp.Writer)) bool {
	s.leases.cancelWait()
	s.req.begun = process.Uptime() // time spent blocked is not execution time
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

// leaseHolder is a connection's part in the cache leases.
type leaseHolder struct {
	shards []*node.Shard // in which it may hold leases; each appears once
	wait   *buildWait    // its wait for a value, or nil
}

// note records a lease in sh, unless token is 0.
func (h *leaseHolder) note(sh *node.Shard, token uint64) {
	if token != 0 && !slices.Contains(h.shards, sh) {
		h.shards = append(h.shards, sh)
	}
}

// cancelWait removes the client from the waiters of a value, if it is one.
func (h *leaseHolder) cancelWait() {
	if x := h.wait; x != nil {
		h.wait = nil
		x.leaseLeft = x.shard.Leases.Leave(&x.BuildWaiter)
	}
}

// release ends the wait and the leases of a client that has disconnected. owner is its waiting.Request.Owner.
func (h *leaseHolder) release(owner any) {
	h.cancelWait()
	for _, sh := range h.shards {
		sh.Leases.EndOwner(owner)
	}
	h.shards = nil
}

// takeOffer returns the outcome of a CACHE.FETCH whose result the loop's reader has written to w, or None for a plain hit.
func (ls *loopShard) takeOffer(w *resp.Writer) readplan.Outcome {
	var offered bool
	switch ls.loop.offer, offered = w.TakeOffer(); {
	case !offered:
		return readplan.None
	case ls.shard.Engine.Keys().InLongEntry(): // the entry might not report a change of the key to the leases
		return readplan.Conflict
	case ls.loop.offer.Missing:
		return readplan.Missing
	}
	return readplan.Aging
}

// finishCacheFetch completes a CACHE.FETCH after takeOffer. The loop must still hold the shard's lock. If the command asks for a
// lease, it patches the token into the reply, or blocks the session.
func (s *session) finishCacheFetch(r *request, ls *loopShard, asks bool) step {
	ls.assertLocked()
	sh, args, w, offer := ls.shard, r.args, &s.loop.out, s.loop.offer
	s.loop.metrics.Fetched.Count(w.Output().Prefix(gather.MaxHeaderLine))
	if !asks {
		return s.respond(r, w, s.loop.lap())
	}
	ask, f := r.leaseRequest(sh, args, offer, sh.Group.LeaderTerm())
	if ask.Term == 0 { // a new leader may not have applied all entries of earlier terms yet
		return s.awaitConfirmation(ls)
	}
	var x *buildWait
	if offer.Missing && f.Wait > 0 {
		x = &buildWait{session: s, shard: sh, timeoutIndex: f.WaitAt, until: time.Now().Add(time.Duration(f.Wait) * time.Millisecond)}
		x.Woken = func() { s.loop.transport.Post(x.runAgain) }
		ask.Wait = &x.BuildWaiter
	}
	token, left, waits := sh.Leases.Ask(ask)
	if waits {
		r.keepArgs()
		s.leases.wait = x
		x.wait = s.block(forValue, x).until(x.until)
		return inFlight
	}
	s.leases.note(sh, token)
	writeLease(w, offer, token, left)
	return s.respond(r, w, s.loop.lap())
}

// leaseRequest returns the request for the lease that a CACHE.FETCH has been offered, and the command's options.
func (c *call) leaseRequest(sh *node.Shard, args [][]byte, offer resp.Offer, term uint64) (waiting.Request, command.Fetch) {
	f, _ := command.ParseFetch(args) // the command has validated the arguments
	ask := waiting.Request{DB: c.db, Key: args[1], Term: term, Seen: offer.Ends, Lease: time.Duration(f.Lease) * time.Millisecond, Owner: c.session}
	if sh.Engine.Keys().ImportsInto(c.db) && !c.importer { // on a standby or during an import, CACHE.FILL would be refused
		ask.Lease = 0
	}
	return ask, f
}

// writeLease replaces the end of a CACHE.FETCH reply with the results of Leases.Ask.
func writeLease(w *resp.Writer, offer resp.Offer, token uint64, left time.Duration) {
	if offer.Missing {
		offer.Left = left.Milliseconds()
	}
	w.Truncate(min(offer.At, w.Len())) // the output is shorter if the spool was full
	w.Int(int64(token))
	w.Int(offer.Left)
}

// runAgain ends the wait and requeues the command with its remaining timeout. It does nothing if the wait has already
// ended.
func (x *buildWait) runAgain() {
	s := x.session
	if s.closed || s.leases.wait != x {
		return
	}
	s.leases.wait = nil
	s.req.args[x.timeoutIndex] = strconv.AppendInt(nil, max(time.Until(x.until).Milliseconds(), 0), 10)
	s.req.retries = retries{}
	s.requeue()
	x.wait.end()
}

// firstKeyLoader returns the function with which loadAndRetry loads the first key of a request.
func (ls *loopShard) firstKeyLoader(r *request) func() error {
	keys := []keyspace.Key{{DB: r.db, Key: bytes.Clone(r.args[1])}}
	return func() error { return ls.shard.Engine.Keys().Warm(keys) }
}

// releaseLease handles a CACHE.FILL by which a client reports that it failed to build the value: it releases the
// client's lease and replies 1, or 0 if the token does not hold it.
func (s *session) releaseLease(r *request, token uint64) step {
	ls, st := s.locateAtLeader(r)
	if st != proceed {
		return st
	}
	w := s.writer()
	if ls.shard.Leases.GiveUp(r.db, r.args[1], token) {
		w.Int(1)
	} else {
		w.Int(0)
	}
	return s.respond(r, w, untimed)
}

// awaitLock runs a CACHE.LOCK that waits for the lock to become free. If the client already holds the lock, it does not
// wait.
func (s *session) awaitLock(r *request) step {
	ls, st := s.locateAtLeader(r)
	if st != proceed {
		return st
	}
	if ls.lockedReader().Conflicts(r.entry.Descriptor, r.db, r.args) && !(r.plan.Tries.AwaitedEntry && ls.lockBetweenEntries()) {
		if s.awaitLongEntry(r, ls) == retry {
			return retry
		}
	}
	w, outcome, st := s.runResident(r, ls, r.entry.Descriptor, command.AskLock(r.args), false)
	if st != proceed {
		return st
	}
	if outcome == engine.Cold && !r.plan.Tries.Loaded { // the client may be the holder
		return s.loadAndRetry(r, ls.shard, ls.firstKeyLoader(r), func() { r.plan.Restart(readplan.Load) })
	}
	own := &resp.Writer{}
	own.Bulk(r.args[2])
	if out := w.Output(); bytes.Equal(out.Slice(max(out.Len()-own.Len(), 0), out.Len()).Prefix(own.Len()), own.Buf) {
		return s.write(r, ls)
	}
	return s.awaitKeys(r)
}

// writeLockHolder writes the timeout reply of CACHE.LOCK, which names the current holder if that is in memory, and no
// long entry has changed it.
func (x *keyWait) writeLockHolder(w *resp.Writer) {
	s := x.session
	if ls := s.loop.findShardState(x.shard); ls != nil {
		outcome, err := engine.Cold, error(nil)
		if !ls.lockedReader().Conflicts(x.entry.Descriptor, x.DB, x.args) {
			outcome, err = ls.read(new(x.caller.engineCall(x.entry.Descriptor, command.AskLock(x.args))), false, w)
		}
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
