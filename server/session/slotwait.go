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

// While a slot goes from shard to shard there are some milliseconds in which nobody answers for it, and then the map here
// may be behind for a moment. Commands on its keys are not run in that time, and their clients need not know: they wait.
//
//	before   A command that is about to be run looks whether the shard owns its slot. If not, its session takes no further
//	         command until that has changed, and begins anew: by then another node may be the one to ask.
//	after    What was in flight when the slot was frozen comes back refused. It keeps its place among the session's calls,
//	         and is run once more in the same way, without the client.
//
// After too long a wait the reply is TRYAGAIN, and nothing was done.

// patience is how long a slot may be on its way, and a shard without a leader, before clients are told.
const patience = 2 * time.Second

// slotWait is what a session's next command waits for: that a shard here does not own a slot any more, or not yet, changes; or
// that the slot's shard has a leader.
type slotWait struct {
	shard *node.Shard // nil: a leader is waited for, and the slot is all there is
	slot  uint16
	state keyspace.SlotState // as it was met
	leads bool               // this node led the shard
	until time.Time
}

var forSlot = &waitKind{name: "slot", poll: slotIsSettled}

func slotIsSettled(s *session, what any, now time.Time) bool {
	w, _ := what.(*slotWait)
	if w.shard == nil {
		return !s.lacksLeader(w.slot, now)
	}
	r := w.shard.Node.Routing.Load()
	return w.shard.Engine.SlotState(w.slot) != w.state || r.Owners[r.Slots[w.slot]].Shard != w.shard.ID ||
		w.shard.Leads() != w.leads || w.shard.Ctx.Err() != nil || !now.Before(w.until)
}

// refusedCall is a call that was refused in its entry, and is to be run once more.
type refusedCall struct {
	pending pendingReply
	call    engine.Call // without its arguments
	args    [][]byte
	slot    uint16
	until   time.Time
}

// lacks says whether a command of a slot has to wait since the shard does not own it.
func (ls *loopShard) lacks(slot int) (r engine.Refusal, lacks bool) {
	if slot == noSlot {
		return r, false
	}
	r = engine.Refusal{Slot: uint16(slot), State: ls.shard.Engine.SlotState(uint16(slot))}
	return r, r.State != keyspace.Owned
}

// awaitSlot has the session wait with its next command, for execute to return; or it answers that it has waited long enough.
func (s *session) awaitSlot(e *Entry, sh *node.Shard, r engine.Refusal) bool {
	s.loop.endRead()
	now := time.Now()
	if s.slotUntil.IsZero() {
		s.slotUntil = now.Add(s.host.patience)
	}
	if !now.Before(s.slotUntil) {
		s.slotUntil = time.Time{}
		return s.redirect(e, int(r.Slot), TryAgain)
	}
	s.block(forSlot, &slotWait{shard: sh, slot: r.Slot, state: r.State, leads: sh.Leads(), until: s.slotUntil})
	return false
}

// refusedCalls are those of a session. It implements looked.
type refusedCalls struct{ *session }

func (c refusedCalls) poll(now time.Time) (done bool) {
	c.runRefused(now)
	if len(c.refused) > 0 {
		return false
	}
	c.resumeCommands()
	return true
}

// refused takes a call that came back refused, the i-th of the batch.
func (b *batch) refused(i int, r engine.Refusal) {
	n := b.pending[i]
	s := n.session
	if n.exec != nil && n.exec.watcher != nil { // a watched key may be another shard's by now
		w := resp.Writer{RESP3: n.resp3}
		w.NullArray()
		n.exec.answered(n.number, w.Output(), true)
		return
	}
	if s.closed || s == b.loop.discard {
		s.answered(n.number, noSlot, resp.Reply{})
		return
	}
	call := b.commands.Calls()[i]
	call.Args = nil
	c := &refusedCall{pending: n, call: call, slot: r.Slot, until: time.Now().Add(s.host.patience)}
	c.pending.failed, c.pending.end, c.pending.took, c.pending.script = false, 0, 0, 0 // valid only in batch b
	if n.exec != nil {
		c.args = n.exec.args
	} else {
		if b.args == nil {
			b.args = b.commands.AllArgs()
		}
		c.args = resp.CloneArgs(b.args[i])
	}
	if s.early.overtakes(n.number, int(r.Slot)) {
		c.answer(TryAgain) // a later one on the slot was done already
		return
	}
	at, _ := slices.BinarySearchFunc(s.refused, n.number, func(c *refusedCall, number uint64) int {
		if c.pending.number < number {
			return -1
		}
		return 1
	})
	if s.refused = slices.Insert(s.refused, at, c); len(s.refused) == 1 {
		s.loop.addPolled(refusedCalls{s})
	}
}

// overtaken answers those of the session's refused calls that a later one on the same slot has overtaken: to run them now
// would turn the order round.
func (s *session) overtaken(by *pendingReply) {
	s.refused = slices.DeleteFunc(s.refused, func(c *refusedCall) bool {
		if int(c.slot) != by.slot || c.pending.number > by.number {
			return false
		}
		c.answer(TryAgain)
		return true
	})
}

// answer ends the call with an error.
func (c *refusedCall) answer(why error) {
	s := c.pending.session
	s.loop.stats[c.pending.entry.ID].Failed++
	w := resp.Writer{RESP3: c.pending.resp3}
	w.Error(why.Error())
	s.host.Errors.count(w.ErrorCode())
	if c.pending.silent {
		w.Buf = nil
	}
	if c.pending.exec != nil {
		c.pending.exec.answered(c.pending.number, w.Output(), true)
		return
	}
	s.answered(c.pending.number, noSlot, w.Output())
}

// runRefused runs the session's refused calls once more, in their order, as far as they may. Calls that came after them and are still
// in flight may be applied already, so they are waited for.
func (s *session) runRefused(now time.Time) {
	if int(s.unfinished()) > len(s.refused)+s.early.count {
		return
	}
	list := s.refused
	s.refused = nil
	for i, c := range list {
		if s.closed {
			return
		}
		if !s.runOnceMore(c, now) {
			s.refused = append(s.refused, list[i:]...)
			return
		}
	}
}

// runOnceMore puts a refused call into a batch again, or answers it; false: it has to wait.
func (s *session) runOnceMore(c *refusedCall, now time.Time) bool {
	ls, why := s.shardHere(s.host.Node.Routing.Load(), int(c.slot), c.call.Local)
	if why == NoLeader && now.Before(c.until) {
		return false
	}
	if why == nil {
		if _, lacks := ls.lacks(int(c.slot)); lacks {
			if now.Before(c.until) {
				return false
			}
			why = TryAgain
		}
	}
	if why != nil {
		c.answer(why)
		return true
	}
	b := ls.batch(inEntry(c.args))
	if b == nil {
		return false
	}
	if c.call.Local {
		b.commands.Add(c.call, c.args)
	} else {
		// This may be another shard, which does not keep the script that the command names by its hash.
		_, fills := command.LeaseOf(c.call.Row, c.args)
		fills = fills || c.pending.exec != nil && c.pending.exec.leased
		b.add(c.call, command.WithSource(c.call.Row, c.args, s.host.Scripts.Program), fills)
	}
	b.pending = append(b.pending, c.pending)
	return true
}
