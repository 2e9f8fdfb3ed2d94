package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// During a slot migration, no shard serves the slot for a few milliseconds, and the local routing table may lag briefly
// afterwards. Commands on the slot wait, transparently to their clients:
//
//	before   A command checks that the shard owns its slot. If not, the session blocks until that changes and then routes
//	         the command again, possibly to another node.
//	after    A call that was in flight when the slot was frozen is refused by Apply. It keeps its position among the
//	         session's calls and is retried in the same way.
//
// If the wait times out, the reply is TRYAGAIN, and the command has had no effect.

// defaultRetryTimeout is how long commands wait for a migrating slot or for a leader before they fail.
const defaultRetryTimeout = 2 * time.Second

// slotWait is the state of a session that waits for a change in a slot's ownership, or for the slot's shard to get a
// leader.
type slotWait struct {
	shard *node.Shard // nil when waiting for a leader; then only slot is set
	slot  uint16
	state keyspace.SlotState // when the wait began
	leads bool               // whether this node led the shard when the wait began
	until time.Time
}

var forSlot = &waitKind{name: "slot", poll: pollSlotWait}

// pollSlotWait implements waitKind.poll. It reports whether the slot's state, owner or leader has changed, or the wait
// has timed out.
func pollSlotWait(s *session, state any, now time.Time) bool {
	w, _ := state.(*slotWait)
	if w.shard == nil {
		return !s.lacksLeader(w.slot, now)
	}
	r := w.shard.Node.Routing.Load()
	return w.shard.Engine.SlotState(w.slot) != w.state || r.Owners[r.Slots[w.slot]].Shard != w.shard.ID ||
		w.shard.Leads() != w.leads || w.shard.Ctx.Err() != nil || !now.Before(w.until)
}

// refusedCall is a call that was not applied, because of its slot's state or a leader change, and is to be retried.
type refusedCall struct {
	pending pendingReply
	call    engine.Call // without its arguments
	args    [][]byte
	slot    uint16
	until   time.Time
}

// lacksSlot reports whether the shard does not currently own slot, and returns the slot's state. It is false for
// noSlot.
func (ls *loopShard) lacksSlot(slot int) (r engine.Refusal, lacks bool) {
	if slot == noSlot {
		return r, false
	}
	r = engine.Refusal{Slot: uint16(slot), State: ls.shard.Engine.SlotState(uint16(slot))}
	return r, r.State != keyspace.Owned
}

// awaitSlot blocks the session until the slot in r changes its state, and returns false so that the command is retried.
// Once the command has waited for Host.retryTimeout in total, it replies TRYAGAIN and returns true.
func (s *session) awaitSlot(e *Entry, sh *node.Shard, r engine.Refusal) bool {
	s.loop.endRead()
	now := time.Now()
	if s.slotDeadline.IsZero() {
		s.slotDeadline = now.Add(s.host.retryTimeout)
	}
	if !now.Before(s.slotDeadline) {
		s.slotDeadline = time.Time{}
		return s.redirect(e, int(r.Slot), TryAgain)
	}
	s.block(forSlot, &slotWait{shard: sh, slot: r.Slot, state: r.State, leads: sh.Leads(), until: s.slotDeadline})
	return false
}

// refusedCalls is a polledWait that retries a session's refused calls.
type refusedCalls struct{ *session }

func (c refusedCalls) poll(now time.Time) (done bool) {
	c.retryRefusedCalls(now)
	if len(c.refusedCalls) > 0 {
		return false
	}
	c.resumeCommands()
	return true
}

// handleRefusal schedules a retry of the refused call i. It answers the call instead if it is a transaction with
// watched keys or a later call on the slot has overtaken it.
func (b *batch) handleRefusal(i int, r engine.Refusal) {
	n := b.pending[i]
	s := n.session
	if n.exec != nil && n.exec.watcher != nil { // a watched key may belong to another shard by now
		w := resp.Writer{RESP3: n.resp3}
		w.NullArray()
		n.exec.completeCall(n.seq, w.Output(), true)
		return
	}
	if s.closed || s == b.loop.discard {
		s.completeCall(n.seq, noSlot, resp.Reply{})
		return
	}
	call := b.commands.Calls()[i]
	call.Args = nil
	c := &refusedCall{pending: n, call: call, slot: r.Slot, until: time.Now().Add(s.host.retryTimeout)}
	c.pending.failed, c.pending.end, c.pending.took, c.pending.growthIndex = false, 0, 0, 0 // valid only in batch b
	if n.exec != nil {
		c.args = n.exec.args
	} else {
		if b.args == nil {
			b.args = b.commands.AllArgs()
		}
		c.args = resp.CloneArgs(b.args[i])
	}
	if s.early.hasLaterReply(n.seq, int(r.Slot)) {
		c.fail(TryAgain) // a later call on the slot has already completed
		return
	}
	at, _ := slices.BinarySearchFunc(s.refusedCalls, n.seq, func(c *refusedCall, number uint64) int {
		if c.pending.seq < number {
			return -1
		}
		return 1
	})
	if s.refusedCalls = slices.Insert(s.refusedCalls, at, c); len(s.refusedCalls) == 1 {
		s.loop.addPolled(refusedCalls{s})
	}
}

// failOvertakenCalls replies TRYAGAIN to the refused calls that precede the completed call by on the same slot.
// Retrying them would reorder the commands.
func (s *session) failOvertakenCalls(by *pendingReply) {
	s.refusedCalls = slices.DeleteFunc(s.refusedCalls, func(c *refusedCall) bool {
		if int(c.slot) != by.slot || c.pending.seq > by.seq {
			return false
		}
		c.fail(TryAgain)
		return true
	})
}

// fail completes the call with an error reply.
func (c *refusedCall) fail(why error) {
	s := c.pending.session
	s.loop.stats[c.pending.entry.ID].Failed++
	w := resp.Writer{RESP3: c.pending.resp3}
	w.Error(why.Error())
	s.host.Errors.count(w.ErrorCode())
	if c.pending.silent {
		w.Buf = nil
	}
	if c.pending.exec != nil {
		c.pending.exec.completeCall(c.pending.seq, w.Output(), true)
		return
	}
	s.completeCall(c.pending.seq, noSlot, w.Output())
}

// retryRefusedCalls retries the session's refused calls in order, until one must wait. It does nothing while other
// calls are in flight, because those may already have overtaken them.
func (s *session) retryRefusedCalls(now time.Time) {
	if int(s.unfinished()) > len(s.refusedCalls)+s.early.count {
		return
	}
	list := s.refusedCalls
	s.refusedCalls = nil
	for i, c := range list {
		if s.closed {
			return
		}
		if !s.retryCall(c, now) {
			s.refusedCalls = append(s.refusedCalls, list[i:]...)
			return
		}
	}
}

// retryCall adds a refused call to a batch again, or fails it. It returns false if the call must keep waiting.
func (s *session) retryCall(c *refusedCall, now time.Time) bool {
	ls, why := s.localShard(s.host.Node.Routing.Load(), int(c.slot), c.call.Local)
	if why == NoLeader && now.Before(c.until) {
		return false
	}
	if why == nil {
		if _, lacks := ls.lacksSlot(int(c.slot)); lacks {
			if now.Before(c.until) {
				return false
			}
			why = TryAgain
		}
	}
	if why != nil {
		c.fail(why)
		return true
	}
	b := ls.openBatch(entrySize(c.args))
	if b == nil {
		return false
	}
	if c.call.Local {
		b.commands.Add(c.call, c.args)
	} else {
		// The slot may have moved to a shard that does not hold the script which the command names by hash.
		_, fills := command.LeaseOf(c.call.Row, c.args)
		fills = fills || c.pending.exec != nil && c.pending.exec.hasFills
		b.addWrite(c.call, command.WithSource(c.call.Row, c.args, s.host.Scripts.Program), fills)
	}
	b.pending = append(b.pending, c.pending)
	return true
}
