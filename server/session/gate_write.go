package session

import (
	"iter"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/internal/limits/fairness"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/coldkeys"
)

// A write may have to wait before it is proposed. admitWrite checks the reasons in this order, on each attempt:
//
//	pause         CLIENT PAUSE holds it back (checkWrite)
//	subscribers   keyspace notifications lag
//	script        an earlier call of its script is blocking the shard (script_busy.go)
//	receipts      earlier replies have not reached the node that has forwarded it (forward_receipts.go)
//	damage        a worker checks that its keys are readable
//	preload       its many cold keys are loaded, so that light clients need not wait for them
//	share         its connection is heavy (fairness.go)
//	growth        the unfinished batches may exhaust the memory (batch_growth.go)
//	room          the open batch is full, and cannot be proposed yet
//
// A write that waits holds nothing. One that has passed has a permit, and waits only with its whole batch, while the shard holds
// writes back (loopShard.mustHold).

// write is a call in the form in which it is logged.
type write struct {
	*call
	desc     *command.Command
	args     [][]byte
	program  *script.Program // the script that it runs, or nil
	size     int             // an upper bound on its size in the entry; set by admitWrite
	fills    bool            // it may store a value under a cache lease
	blocking *batchedWait    // set if it serves a blocking command
}

// permit admits one write to a shard's log. Until the write has completed or the permit is released, its growth stays
// reserved, and CLIENT PAUSE does not reply.
type permit struct {
	shard  *loopShard // nil once the permit is used or released
	growth int64      // bytes that the write may add to memory beyond its arguments
	writes int        // its count in Loop.permits: 1, or 0 for a transaction that only reads, which no pause holds back

	heldWork time.Duration // see takeShare
}

// admitWrite passes a request's write through the gate. It returns the batch that has room for the write, or nil for a transaction
// with watched keys, whose lane builds its own batches.
func (s *session) admitWrite(r *request, ls *loopShard, w *write) (p permit, b *batch, st step) {
	w.size = entrySize(w.args)
	if v := ls.checkEntry(r, w); v != (verdict{}) {
		return p, nil, s.obey(r, v)
	}
	if st = s.awaitBusyScript(r, ls); st != proceed {
		return p, nil, st
	}
	if st = s.awaitReceipts(r); st != proceed {
		return p, nil, st
	}
	// A logged write that meets damage halts the replica, and fails the writes of other clients with it.
	if sh := ls.shard; sh.Group.IsDamaged() && !r.write.checkedStore && sh.Engine.NeedsStore(w.desc, r.db, w.args) {
		desc, db, args := w.desc, r.db, resp.CloneArgs(w.args)
		check := func() error { return sh.Engine.CheckReadable(desc, db, args) }
		return p, nil, s.loadAndRetry(r, sh, check, func() { r.write.checkedStore = true })
	}
	var held time.Duration
	if !r.awaitedGrowth { // otherwise light clients would take that memory during each further wait
		if st = s.awaitPreload(r, ls, w); st != proceed {
			return p, nil, st
		}
		cost := fairness.Cost{Work: ls.estimateWork(w.args, w.size), Charge: engine.ApplyCost(1, w.size)}
		if held, st = s.takeShare(ls, cost); st != proceed {
			return p, nil, st
		}
	}
	if p = ls.issuePermit(w); p.shard == nil {
		ls.returnShare(held)
		r.awaitedGrowth = true
		return p, nil, s.awaitBatchRoom(ls)
	}
	if p.heldWork = held; w.exec != nil && w.exec.watcher != nil {
		return p, nil, proceed
	}
	if b = ls.openBatch(w.size); b == nil {
		p.release()
		return p, nil, s.awaitBatchRoom(ls)
	}
	return p, b, proceed
}

// checkEntry is checkCall with the rules for a write in its logged form.
func (ls *loopShard) checkEntry(r *request, w *write) verdict {
	v := ls.checkCall(w.call, r.args)
	if v.refusal == "" && w.size > node.MaxEntry {
		v.refusal = tooLarge
	}
	if v.wait == nil && ls.loop.host.events.Lags() {
		v.wait = forSubscribers
	}
	return v
}

// awaitPreload blocks the session while the cold keys of a large write, or of a long pipeline, are loaded.
func (s *session) awaitPreload(r *request, ls *loopShard, w *write) step {
	e, now := ls.shard.Engine, s.loop.now()
	switch {
	case !ls.gate.IsShared(&s.flow, now), e.Keys().AllWarm(), r.write.preloaded, s.host.skipsFairness():
		return proceed
	case !s.cold.ChecksWrite(len(w.args), s.replies.Issued(), s.flow.IsHeavy(now)) || e.Behind():
		return proceed
	}
	found := ls.collectCold(w.desc, r.db, w.args)
	s.loop.endRead()
	if !s.cold.Preloads(found, func() bool { return s.multi == nil && isLongPipeline(s.peekCommands()) }) {
		ls.cold.Drop(0)
		return proceed
	}
	ls.cold.Drop(ls.cold.MaxKeys())
	r.write.preloaded = true
	s.cold.Wait(ls.cold.Await(s.block(forColdKeys, ls)))
	return retry
}

// isLongPipeline reports whether lookAhead would reach enough of the given commands to justify a preload.
func isLongPipeline(later iter.Seq2[*Entry, [][]byte]) bool {
	commands, bytes := 0, 0
	for e, args := range later {
		if bytes += entrySize(args); !isDataCommand(e, args) || bytes > maxLookAheadBytes {
			return false
		}
		if commands++; commands == coldkeys.MinPreloadCommands {
			return true
		}
	}
	return false
}

// awaitBatchRoom blocks the session until a batch of the shard completes.
func (s *session) awaitBatchRoom(ls *loopShard) step {
	ls.stalled = append(ls.stalled, s.block(forBatchRoom, nil))
	return retry
}

// issuePermit reserves the growth of a write that has passed checkCall. It returns the zero value if the write must wait for
// a batch to complete.
func (ls *loopShard) issuePermit(w *write) permit {
	ls.loop.assertUnlocked() // the estimate takes the lock
	growth := ls.estimateGrowth(w)
	if !ls.admitGrowth(growth) {
		ls.seal()
		return permit{}
	}
	p := permit{shard: ls, growth: growth}
	if w.exec == nil || w.exec.hasWrites() {
		p.writes = 1
	}
	ls.reservedGrowth += growth
	ls.loop.permits += p.writes
	return p
}

// release returns a permit whose write will not be proposed. It does nothing if the permit has been used.
func (p *permit) release() {
	if ls := p.shard; ls != nil {
		ls.reservedGrowth -= p.growth
		ls.loop.permits -= p.writes
		ls.returnShare(p.heldWork)
		p.shard = nil
	}
}
