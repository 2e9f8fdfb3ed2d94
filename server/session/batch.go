package session

import (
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

// batch is one log entry proposed by an event loop: the commands of all connections that were ready in one iteration,
// and the session to which each belongs. While the batch is in flight, the applying goroutine appends the replies to
// out. When it completes, the loop distributes them to the sessions.
type batch struct {
	proposal raftfsm.Proposal
	commands engine.Batch
	loop     *Loop
	owner    *loopShard // the loop's state for the shard whose log gets the entry
	// one for each call in commands
	pending        []pendingReply
	args           [][][]byte // decoded arguments of all calls; filled on demand
	out            resp.Writer
	err            error
	lastCallEnd    time.Duration // when the previous call ended
	onComplete     func()        // posted to the loop on completion; allocated once
	fromLane       bool          // built by the transaction lane
	onLoop         bool          // the loop is answering the batch's reads itself, outside Apply
	messages       []scriptMessages
	denials        []scriptDenials
	scriptGrowths  []scriptGrowth
	scriptCalls    scriptCalls
	reservedGrowth int64 // bytes that the calls may add to memory beyond the entry's size
	hasRides       bool  // some calls serve blocked clients; see addRides
	hasScripts     bool  // some calls are scripts or transactions
	hasFills       bool  // some calls store values under a cache lease
	voidsLeases    bool  // some calls void a cache lease whose value other clients wait for
}

// scriptDenials lists the ACL denials in the scripts of one call.
type scriptDenials struct {
	call int
	list []resp.Denied
}

// pendingReply links a call in a batch to the session that awaits its reply.
type pendingReply struct {
	session     *session
	seq         uint64 // position among the session's calls
	slot        int    // hash slot of the call's keys, or noSlot
	entry       *Entry
	resp3       bool
	failed      bool
	yielded     bool  // the call is a script that has yielded
	silent      bool  // the reply is suppressed by CLIENT REPLY
	growthIndex int32 // 1-based index into batch.scriptGrowths, or 0
	end         int   // offset in batch.out at which the reply ends
	took        time.Duration
	hits        int32
	misses      int32
	reads       *scriptReads  // tracks the keys that the call's scripts read, or nil
	exec        *execution    // the transaction that the call executes, or nil
	ride        *waiting.Ride // the blocked client that the call serves, or nil
}

// A batch that reaches either of the first two limits is sealed before the end of the event loop iteration. If it
// cannot be proposed yet, sessions wait.
const (
	maxBatchBytes     = 512 << 10
	maxBatchCalls     = 16384
	maxRetainedBuffer = 1 << 20 // larger buffers are released instead of reused
)

func newBatch(l *Loop) *batch {
	b := &batch{loop: l, scriptCalls: scriptCalls{host: l.host}}
	b.out.Calls, b.out.Spool = &b.scriptCalls, l.host.Spool
	b.commands.Replies = b
	b.proposal = raftfsm.Proposal{Batch: &b.commands, Loop: uint32(l.id), Done: b.proposalDone}
	b.onComplete = func() { b.owner.completeBatch(b) }
	return b
}

// Begin implements engine.Replies.
func (b *batch) Begin(i int) reply.Writer {
	if len(b.scriptGrowths) > 0 {
		b.measureScriptGrowth(i, false)
	}
	if x := b.pending[i].ride; x != nil {
		return x.Reply()
	}
	b.out.RESP3, b.scriptCalls.reads = b.pending[i].resp3, b.pending[i].reads
	b.out.ResetErrors()
	b.out.TakeDenied() // discard those of an earlier read that was abandoned
	if i == 0 {
		b.lastCallEnd = node.Monotonic()
	}
	if !b.onLoop && b.loop.host.Tracking.count.Load() > 0 {
		b.owner.shard.Writer.Store(b.pending[i].session.id())
	}
	if x := b.pending[i].exec; x != nil {
		return x.beginReply(&b.out)
	}
	return &b.out
}

// End implements engine.Replies.
func (b *batch) End(i int) {
	if len(b.scriptGrowths) > 0 {
		b.measureScriptGrowth(i, true)
	}
	if !b.onLoop && b.owner.shard.Writer.Load() != 0 {
		b.owner.shard.Writer.Store(0)
	}
	if b.pending[i].ride != nil {
		b.pending[i].end, b.lastCallEnd = b.out.Len(), node.Monotonic()
		return
	}
	x := b.pending[i].exec
	if x != nil {
		x.out.finishStep()
	}
	if !b.loop.host.endReply(&b.out) && x != nil {
		x.replyLost = true
	}
	b.pending[i].end = b.out.Len()
	hits, misses := b.out.TakeLookups()
	b.pending[i].hits, b.pending[i].misses = int32(hits), int32(misses)
	if list := b.out.TakeMessages(); len(list) > 0 {
		b.messages = append(b.messages, scriptMessages{i, list})
	}
	if list := b.out.TakeDenied(); len(list) > 0 {
		b.denials = append(b.denials, scriptDenials{i, list})
	}
	if b.out.Errors() > 0 {
		b.pending[i].failed, b.pending[i].yielded = true, b.out.TakeYielded()
		if _, refused := b.commands.Refused(i); !refused && !b.pending[i].yielded {
			b.loop.host.Errors.count(b.out.ErrorCode())
		}
	}
	now := node.Monotonic()
	b.pending[i].took = now - b.lastCallEnd
	b.lastCallEnd = now
}

// argsIfSlow returns the arguments of call i if it was slow enough for the slow log, and nil otherwise.
func (b *batch) argsIfSlow(i int) [][]byte {
	if !b.loop.host.isSlow(b.pending[i].took) {
		return nil
	}
	return command.Unlogged(b.commands.Args(i))
}

// answerSessions passes each reply of a completed batch to its session and updates the statistics. If the batch failed,
// each call gets an error or is retried at the next leader.
func (b *batch) answerSessions() {
	l, start := b.loop, 0
	if b.err == nil {
		l.leaderFound(b.owner.shard.ID)
		l.mergeScriptCalls(&b.scriptCalls)
		l.flushScriptLines()
	}
	calls, at := b.commands.Calls(), b.logPosition()
	for i := range b.pending {
		n := &b.pending[i]
		if n.ride != nil {
			continue
		}
		if b.err != nil {
			var why error // set if the call was definitely not applied because this node lost the leadership
			if errors.Is(b.err, raftfsm.ErrNotLeader) {
				if why = n.session.notLeaderError(n.slot); b.retryAtNextLeader(i, why) {
					continue
				}
			}
			var reply []byte
			switch {
			case n.silent:
			case n.session.refuseOnError(b.err):
				reply = []byte(notLeaderReply)
			case why != nil:
				reply = []byte("-" + why.Error() + "\r\n")
			default:
				reply = ErrorReply(b.err)
			}
			if n.exec != nil {
				n.exec.completeCall(n.seq, encoded(reply), true)
				continue
			}
			n.session.completeCall(n.seq, n.slot, encoded(reply))
			continue
		}
		if b.hasScripts && n.took >= slowScript {
			l.host.slowScriptsUntil.Store(int64(node.Monotonic() + slowScriptMemory))
		}
		reply := b.out.Output().Slice(start, n.end)
		start = n.end
		l.metrics.lookups[calls[i].DB].add(int(n.hits), int(n.misses))
		b.publishScriptMessages(i)
		if len(b.denials) > 0 && b.denials[0].call == i {
			n.session.recordScriptDenials(b.denials[0].list)
			b.denials = b.denials[1:]
		}
		if n.failed {
			if r, refused := b.commands.Refused(i); refused {
				b.handleRefusal(i, r)
				continue
			}
			if n.yielded && b.handleYield(i) {
				continue
			}
			l.stats[n.entry.ID].Failed++
		}
		if n.seq+1 == n.session.holdUntil && !n.yielded {
			l.rateScript(n.session.script.probed, true)
		}
		if !calls[i].Local {
			n.session.lastWrites.record(at)
		}
		if len(n.session.refusedCalls) > 0 {
			n.session.failOvertakenCalls(n)
		}
		if n.entry != l.host.expireEntry && n.exec == nil {
			n.session.recordDuration(n.entry, b.argsIfSlow(i), n.took)
			b.countKeys(i, reply.Len())
		}
		if n.exec != nil {
			n.session.recordDuration(n.entry, nil, n.took) // the slow log gets the transaction's commands instead
			n.exec.completeCall(n.seq, reply, false)
			continue
		}
		if n.entry == l.host.expireEntry {
			expired := integerReply(reply.Prefix(maxHeaderLine))
			l.host.Node.Expired.Add(expired)
			l.host.Node.ExpiredIn[calls[i].DB].Add(expired)
		}
		if n.silent {
			reply = resp.Reply{}
		}
		n.session.completeCall(n.seq, n.slot, reply)
	}
}

// logPosition returns a position in the shard's log at or shortly after the applied batch.
func (b *batch) logPosition() logPosition {
	return logPosition{b.owner.shard.ID, b.owner.shard.Engine.AppliedIndex()}
}

// dropReplies discards the replies written so far, before all calls run again.
func (b *batch) dropReplies() {
	b.out.Reset()
	b.out.TakeLookups()
	b.scriptCalls.reset()
	b.denials = nil
	for i := range b.pending {
		b.pending[i].failed = false
	}
}

// proposalDone is the proposal's Done callback. It settles leases and blocked clients, and posts the batch back to its
// loop. It runs on the applying goroutine or on raftfsm's reaper.
func (b *batch) proposalDone(_ *raftfsm.Proposal, err error) {
	b.err = err
	if b.hasFills {
		b.owner.shard.Leases.Settled(&b.commands)
	}
	if b.voidsLeases {
		b.owner.shard.Leases.WakeVoided()
	}
	b.settleRides()
	b.loop.transport.Post(b.onComplete)
}

// addWrite appends a client's write and voids the cache leases on its keys. fills is set if the write may itself store
// a value under a lease.
func (b *batch) addWrite(c engine.Call, args [][]byte, fills bool) {
	b.hasFills = b.hasFills || fills
	b.hasScripts = b.hasScripts || c.Row.Flags&command.RunsScript != 0 || c.Row == command.Exec()
	if leases := b.owner.shard.Leases; leases.Any() {
		places, _ := b.loop.keyIndexes.lookup(c.Row.Resolve(args), args)
		b.voidsLeases = leases.VoidBy(c.Row, c.DB, args, places) || b.voidsLeases
	}
	b.commands.Add(c, args)
}

// addRides serves clients that are blocked on keys to which the given write, the last call of the batch, may add
// elements. For each client it appends a ride: the command that takes the element, such as LPOP for BLPOP.
func (b *batch) addRides(row *command.Command, db int, args [][]byte) {
	waiters := b.owner.shard.Waiters
	if !waiters.Any() {
		return
	}
	var room [1]command.Feeding
	list := command.Feedings(room[:0], row, db, args)
	for i := 0; i < len(list); i++ {
		waiters.Feed(list[i], func(ride *waiting.Ride, row *command.Command, args [][]byte) bool {
			if b.full() || !b.hasRoomFor(entrySize(args)) {
				return false
			}
			b.commands.AddWrite(row, list[i].DB, args)
			b.pending = append(b.pending, pendingReply{session: b.loop.discard, slot: noSlot, ride: ride})
			b.hasRides = true
			if f, ok := ride.Feeds(); ok {
				list = append(list, f)
			}
			return true
		})
	}
}

// dropAbandonedRides removes the rides of clients that have stopped waiting, so that the elements remain for others.
func (b *batch) dropAbandonedRides() {
	if !b.hasRides {
		return
	}
	var left map[int]bool
	for i := range b.pending {
		if x := b.pending[i].ride; x != nil && x.Leaves() {
			if left == nil {
				left = map[int]bool{}
			}
			left[i] = true
		}
	}
	if left == nil {
		return
	}
	b.commands.Omit(func(i int) bool { return left[i] })
	kept := b.pending[:0]
	for i, n := range b.pending {
		if !left[i] {
			kept = append(kept, n)
		}
	}
	clear(b.pending[len(kept):])
	b.pending = kept
}

// settleRides reports the outcome of each ride. Blocked clients that were served get their reply, and the others keep
// waiting.
func (b *batch) settleRides() {
	if !b.hasRides {
		return
	}
	b.hasRides = false
	for i := range b.pending {
		if x := b.pending[i].ride; x != nil {
			_, refused := b.commands.Refused(i)
			x.Settle(refused, b.err)
		}
	}
}

// full reports whether the batch has reached maxBatchBytes or maxBatchCalls.
func (b *batch) full() bool {
	return b.commands.Size() >= maxBatchBytes || len(b.pending) >= maxBatchCalls
}

// hasRoomFor reports whether the log entry can grow by the given number of bytes.
func (b *batch) hasRoomFor(bytes int) bool { return b.commands.EntrySize()+bytes <= node.MostEntry }

// entrySize returns an upper bound on the bytes that a command occupies in a log entry.
func entrySize(args [][]byte) int {
	bytes := 0
	for _, a := range args {
		bytes += len(a)
	}
	return engine.WriteBound(len(args), bytes)
}

// reset clears the batch for reuse.
func (b *batch) reset() {
	b.commands.Reset(maxRetainedBuffer)
	b.proposal.Inline = nil
	clear(b.pending)
	b.pending = b.pending[:0]
	b.err, b.owner, b.args, b.messages, b.denials, b.hasFills, b.voidsLeases = nil, nil, nil, nil, nil, false, false
	b.hasScripts = false
	b.out.TakeLookups()
	b.scriptCalls.reset()
	if b.out.Reset(); cap(b.out.Buf) > maxRetainedBuffer {
		b.out.Buf = nil
	}
}
