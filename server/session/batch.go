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

// batch is what one loop proposes as one log entry: the commands of all connections that were ready in a turn, and
// whose they are. While it is in flight the goroutine that applies writes the replies into out, one after the other;
// the loop hands them to the sessions when it has come back.
type batch struct {
	proposal raftfsm.Proposal
	commands engine.Batch
	loop     *Loop
	of       *loopShard // whose entry it is to be
	pending  []pendingReply
	args     [][][]byte // of all calls, once they were asked for
	out      resp.Writer
	err      error
	lapped   time.Duration // when the last call ended
	complete func()        // posts to the loop; made once
	lane     bool          // it is the loop's lane's
	onLoop   bool          // its reads are answered by the loop, beside Apply
	messages []scriptMessages
	denials  []scriptDenials
	scripts  []scriptGrowth
	calls    scriptCalls
	grows    int64 // bytes that it may add to memory beside its entry
	rides    bool  // some calls are for clients that are blocked
	leased   bool  // some store values that their clients had the right to build
	voids    bool  // some end such a right while others wait for the value
}

// scriptDenials is what a call's scripts were not allowed.
type scriptDenials struct {
	call int
	list []resp.Denied
}

// pendingReply says whose a call is.
type pendingReply struct {
	session *session
	number  uint64 // of the session's calls
	slot    int    // of its keys, if slots decide
	entry   *Entry
	resp3   bool
	failed  bool
	silent  bool  // the reply is not wanted (CLIENT REPLY)
	script  int32 // its place in batch.scripts, from 1 on; 0: it has none
	end     int   // where the reply ends in out
	took    time.Duration
	reads   *scriptReads  // nil: the keys that its scripts read are not tracked
	exec    *execution    // the transaction that the call is, or nil
	ride    *waiting.Ride // what the call takes for a client that is blocked, or nil
}

// Bounds of a batch: at this size it is sealed in the middle of a turn, or sessions wait.
const (
	batchBytes = 512 << 10
	batchCalls = 16384
	keepBytes  = 1 << 20 // buffers beyond are not kept for the next use
)

func newBatch(l *Loop) *batch {
	b := &batch{loop: l, calls: scriptCalls{host: l.host}}
	b.out.Calls, b.out.Spool = &b.calls, l.host.Spool
	b.commands.Replies = b
	b.proposal = raftfsm.Proposal{Batch: &b.commands, Loop: uint32(l.id), Done: b.done}
	b.complete = func() { b.of.completed(b) }
	return b
}

// Begin implements engine.Replies.
func (b *batch) Begin(i int) reply.Writer {
	if len(b.scripts) > 0 {
		b.measure(i, false)
	}
	if x := b.pending[i].ride; x != nil {
		return x.Reply()
	}
	b.out.RESP3, b.calls.reads = b.pending[i].resp3, b.pending[i].reads
	b.out.ResetErrors()
	b.out.TakeDenied() // of a read that could not be answered at once
	if i == 0 {
		b.lapped = node.Monotonic()
	}
	if !b.onLoop && b.loop.host.Tracking.count.Load() > 0 {
		b.of.shard.Writer.Store(b.pending[i].session.id())
	}
	if x := b.pending[i].exec; x != nil {
		return x.begin(&b.out)
	}
	return &b.out
}

// End implements engine.Replies.
func (b *batch) End(i int) {
	if len(b.scripts) > 0 {
		b.measure(i, true)
	}
	if b.pending[i].ride != nil {
		b.pending[i].end, b.lapped = b.out.Len(), node.Monotonic()
		return
	}
	if !b.onLoop && b.of.shard.Writer.Load() != 0 {
		b.of.shard.Writer.Store(0)
	}
	x := b.pending[i].exec
	if x != nil {
		x.out.finish()
	}
	if !b.loop.host.endReply(&b.out) && x != nil {
		x.replyLost = true
	}
	b.pending[i].end = b.out.Len()
	if list := b.out.TakeMessages(); len(list) > 0 {
		b.messages = append(b.messages, scriptMessages{i, list})
	}
	if list := b.out.TakeDenied(); len(list) > 0 {
		b.denials = append(b.denials, scriptDenials{i, list})
	}
	if b.out.Errors() > 0 {
		b.pending[i].failed = true
		if _, refused := b.commands.Refused(i); !refused {
			b.loop.host.Errors.count(b.out.ErrorCode())
		}
	}
	now := node.Monotonic()
	b.pending[i].took = now - b.lapped
	b.lapped = now
}

// argsIfSlow are the arguments of a call that belongs in the slow log, nil of another.
func (b *batch) argsIfSlow(i int) [][]byte {
	if !b.loop.host.isSlow(b.pending[i].took) {
		return nil
	}
	return command.Unlogged(b.commands.Args(i))
}

// answerSessions passes each reply to its session.
func (b *batch) answerSessions() {
	l, start := b.loop, 0
	if b.err == nil {
		l.leaderFound(b.of.shard.ID)
		l.countLookups(b.out.TakeLookups())
		l.countCalls(&b.calls)
		l.showCalled()
	}
	calls, at := b.commands.Calls(), b.place()
	for i := range b.pending {
		n := &b.pending[i]
		if n.ride != nil {
			continue
		}
		if b.err != nil {
			var why error // it certainly is not, and will not be, applied, since this node does not lead its shard any more
			if errors.Is(b.err, raftfsm.ErrNotLeader) {
				if why = n.session.servedElsewhere(n.slot); b.retryAtNextLeader(i, why) {
					continue
				}
			}
			var reply []byte
			switch {
			case n.silent:
			case n.session.refusesForwarded(b.err):
				reply = []byte(refusal)
			case why != nil:
				reply = []byte("-" + why.Error() + "\r\n")
			default:
				reply = ErrorReply(b.err)
			}
			if n.exec != nil {
				n.exec.answered(n.number, encoded(reply), true)
				continue
			}
			n.session.answered(n.number, n.slot, encoded(reply))
			continue
		}
		reply := b.out.Output().Slice(start, n.end)
		start = n.end
		b.publish(i)
		if len(b.denials) > 0 && b.denials[0].call == i {
			n.session.noteScript(b.denials[0].list)
			b.denials = b.denials[1:]
		}
		if n.failed {
			if r, refused := b.commands.Refused(i); refused {
				b.refused(i, r)
				continue
			}
			l.stats[n.entry.ID].Failed++
		}
		if !calls[i].Local {
			n.session.wrote.note(at)
		}
		if len(n.session.refused) > 0 {
			n.session.overtaken(n)
		}
		if n.entry != l.host.expireEntry && n.exec == nil {
			n.session.recordDuration(n.entry, b.argsIfSlow(i), n.took)
			b.countKeys(i, reply.Len())
		}
		if n.exec != nil {
			n.session.recordDuration(n.entry, nil, n.took) // its commands may be slow
			n.exec.answered(n.number, reply, false)
			continue
		}
		if n.entry == l.host.expireEntry {
			l.host.Node.Expired.Add(integerReply(reply.Prefix(maxHeaderLine)))
		}
		if n.silent {
			reply = resp.Reply{}
		}
		n.session.answered(n.number, n.slot, reply)
	}
}

// place is where the shard's log holds the batch, or a little after it.
func (b *batch) place() position {
	return position{b.of.shard.ID, b.of.shard.Engine.AppliedIndex()}
}

// dropReplies drops the replies so far, because all calls run again.
func (b *batch) dropReplies() {
	b.out.Reset()
	b.out.TakeLookups()
	b.calls.reset()
	b.denials = nil
	for i := range b.pending {
		b.pending[i].failed = false
	}
}

// done is the proposal's Done: on the goroutine that applied, or the reaper's.
func (b *batch) done(_ *raftfsm.Proposal, err error) {
	b.err = err
	if b.leased {
		b.of.shard.Leases.Settled(&b.commands)
	}
	if b.voids {
		b.of.shard.Leases.WakeVoided()
	}
	b.settleRides()
	b.loop.transport.Post(b.complete)
}

// add appends a client's write, and voids the leases on the keys that it names. fills: the write may itself store a value by a lease.
func (b *batch) add(c engine.Call, args [][]byte, fills bool) {
	b.leased = b.leased || fills
	if leases := b.of.shard.Leases; leases.Any() {
		places, _ := b.loop.keys.of(c.Row.Resolve(args), args)
		b.voids = leases.VoidBy(c.Row, c.DB, args, places) || b.voids
	}
	b.commands.Add(c, args)
}

// serve appends, for clients that are blocked on the last call's keys, the commands that take what the call adds.
func (b *batch) serve(row *command.Command, db int, args [][]byte) {
	waiters := b.of.shard.Waiters
	if !waiters.Any() {
		return
	}
	var room [1]command.Feeding
	list := command.Feedings(room[:0], row, db, args)
	for i := 0; i < len(list); i++ {
		waiters.Feed(list[i], func(ride *waiting.Ride, row *command.Command, args [][]byte) bool {
			if b.full() || !b.takes(inEntry(args)) {
				return false
			}
			b.commands.AddWrite(row, list[i].DB, args)
			b.pending = append(b.pending, pendingReply{session: b.loop.discard, slot: noSlot, ride: ride})
			b.rides = true
			if f, ok := ride.Feeds(); ok {
				list = append(list, f)
			}
			return true
		})
	}
}

// leaveOut takes out the rides of clients that have left since: what is there stays for others.
func (b *batch) leaveOut() {
	if !b.rides {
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

// settleRides ends the waits of blocked clients that were served, and resumes those of the others.
func (b *batch) settleRides() {
	if !b.rides {
		return
	}
	b.rides = false
	for i := range b.pending {
		if x := b.pending[i].ride; x != nil {
			_, refused := b.commands.Refused(i)
			x.Settle(refused, b.err)
		}
	}
}

func (b *batch) full() bool {
	return b.commands.Size() >= batchBytes || len(b.pending) >= batchCalls
}

// takes says whether the batch's entry can take so many bytes more.
func (b *batch) takes(bytes int) bool { return b.commands.EntrySize()+bytes <= node.MostEntry }

// inEntry is what a call takes of an entry, at most.
func inEntry(args [][]byte) int {
	bytes := 0
	for _, a := range args {
		bytes += len(a)
	}
	return engine.WriteBound(len(args), bytes)
}

// reset makes the batch ready for its next use.
func (b *batch) reset() {
	b.commands.Reset(keepBytes)
	clear(b.pending)
	b.pending = b.pending[:0]
	b.err, b.of, b.args, b.messages, b.denials, b.leased, b.voids = nil, nil, nil, nil, nil, false, false
	b.out.TakeLookups()
	b.calls.reset()
	if b.out.Reset(); cap(b.out.Buf) > keepBytes {
		b.out.Buf = nil
	}
}
