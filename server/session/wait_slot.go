package session

import (
	"cmp"
	"slices"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/batchreads"
)

// During a slot migration, no shard serves the slot for a few milliseconds, and the local routing table may lag briefly
// afterwards. Commands on the slot wait, transparently to their clients:
//
//	before   A command checks that the shard owns its slot. If not, the session blocks until that changes and then routes
//	         the command again, possibly to another node.
//	after    A call that was in flight when the slot was frozen is refused by Apply. It keeps its position among the
//	         session's calls and is routed again (forward_reroute.go).
//
// If the wait times out, the reply is TRYAGAIN, and the command has had no effect.

// defaultRetryTimeout is how long commands wait for a migrating slot or for a leader before they fail.
const defaultRetryTimeout = 2 * time.Second

// slotWait is the state of a session that waits for a change in a slot's ownership.
type slotWait struct {
	shard *node.Shard
	db    int
	slot  uint16
	state keyspace.SlotState // when the wait began
	leads bool               // whether this node led the shard when the wait began
	until time.Time
}

var forSlot = &waitKind{name: "slot", charged: waits.Leader, poll: pollSlotWait}

// pollSlotWait implements waitKind.poll. It reports whether the slot's state, owner or leader has changed, or the wait
// has timed out.
func pollSlotWait(_ *session, state any, now time.Time) bool {
	w, _ := state.(*slotWait)
	r := w.shard.Node.Routing.Load()
	return w.shard.Engine.SlotStateIn(w.db, w.slot) != w.state || r.OwnerIn(w.db, int(w.slot)).Shard != w.shard.ID ||
		w.shard.Leads() != w.leads || w.shard.Ctx.Err() != nil || !now.Before(w.until)
}

// refusedCall is a call that was not applied, because of its slot's state or a leader change, and is to be retried.
type refusedCall struct {
	call
	desc     *command.Command // with args, the logged form
	args     [][]byte
	blocking *batchedWait // nil unless it is a blocking command
	local    bool         // it is a read
	awaited  uint16       // the slot that it waits for
	until    time.Time
}

// lacksSlot reports whether the shard does not currently own a slot of db, and returns the slot's state. It is false for
// noSlot.
func (ls *loopShard) lacksSlot(db, slot int) (r engine.Refusal, lacks bool) {
	if slot == noSlot {
		return r, false
	}
	r = engine.Refusal{Slot: uint16(slot), State: ls.shard.Engine.SlotStateIn(db, uint16(slot)), DB: db}
	return r, r.State != keyspace.Owned
}

// awaitSlot blocks the session until the slot in refusal changes its state. Once the request has waited for Host.retryTimeout
// in total, it gets TRYAGAIN instead.
func (s *session) awaitSlot(r *request, sh *node.Shard, refusal engine.Refusal) step {
	if r.onFollower {
		return s.leaveToLeader(r)
	}
	s.loop.endRead()
	left := s.returnsCalls() && s.host.Node.Routing.Load().OwnerIn(refusal.DB, int(refusal.Slot)).Shard != sh.ID
	if left || !r.mayWaitLonger(s.host.retryTimeout) {
		return s.redirect(r, TryAgain)
	}
	s.block(forSlot, &slotWait{shard: sh, db: refusal.DB, slot: refusal.Slot, state: refusal.State, leads: sh.Leads(), until: r.slotDeadline})
	return retry
}

// mayWaitLonger reports whether less than timeout has passed since the request first waited for its slot.
func (r *retries) mayWaitLonger(timeout time.Duration) bool {
	now := time.Now()
	if r.slotDeadline.IsZero() {
		r.slotDeadline = now.Add(timeout)
	}
	return now.Before(r.slotDeadline)
}

// handleRefusal schedules a retry of the refused call i. It answers the call instead if it is a transaction with
// watched keys or a later call on the slot has overtaken it.
func (b *batch) handleRefusal(i int, r engine.Refusal) {
	n, logged := b.pending[i].call, b.commands.Calls()[i]
	s := n.session
	watched := n.exec != nil && n.exec.watcher != nil // a watched key may belong to another shard by now
	if s.returnsCalls() && !watched {
		s.origin.Refuse()
	}
	if s.closed || watched {
		s.finishUnapplied(n, n.nullReply())
		return
	}
	c := &refusedCall{call: n, desc: logged.Descriptor, args: resp.CloneArgs(b.argsOf(i)), local: logged.Local, awaited: r.Slot, until: time.Now().Add(s.host.retryTimeout)}
	c.blocking = b.pending[i].blocking
	if s.inCluster() && s.replies.IsOvertaken(n.seq, int(r.Slot)) {
		c.fail(TryAgain) // a later call on the slot has already completed
		return
	}
	s.timing.NameWaitOfCall(n.seq, waits.Leader)
	s.refusedCalls.add(c)
	if len(s.refusedCalls) == 1 {
		s.loop.poller.Add(refusedCalls{s}.poll)
	}
}

// refusedQueue has the refused calls of a client, in order.
type refusedQueue []*refusedCall

func (q *refusedQueue) add(c *refusedCall) {
	at, found := slices.BinarySearchFunc(*q, c.seq, func(c *refusedCall, seq uint64) int { return cmp.Compare(c.seq, seq) })
	invariants.Check(!found, "a call waits twice for its retry")
	*q = slices.Insert(*q, at, c)
}

// takeOvertaken removes the calls that precede the completed call seq on the same slot or whole database. Retrying them would reorder
// the commands.
func (q *refusedQueue) takeOvertaken(seq uint64, slot int, inCluster bool) (overtaken []*refusedCall) {
	*q = slices.DeleteFunc(*q, func(c *refusedCall) bool {
		overlaps := int(c.awaited) == slot
		if !inCluster {
			overlaps = c.slot == slot || c.slot == noSlot || slot == noSlot
		}
		if !overlaps || c.seq > seq {
			return false
		}
		overtaken = append(overtaken, c)
		return true
	})
	return overtaken
}

// sentArgs returns the arguments as the client has sent them.
func (c *refusedCall) sentArgs() [][]byte {
	if c.blocking != nil {
		return c.blocking.args
	}
	return command.Unlogged(c.args)
}

// fail finishes the call with an error reply.
func (c *refusedCall) fail(why error) {
	c.slot = noSlot // it has overtaken no other call
	c.session.finishUnapplied(c.call, encodeError(why.Error()))
}

// rebatch passes a refused call through the gate and adds it to a batch again, or fails it. It returns false if the call must
// keep waiting.
func (s *session) rebatch(c *refusedCall, rt *node.Routing, now time.Time) bool {
	if c.blocking != nil && c.blocking.holds {
		c.blocking.runAgain(&c.call)
		return true
	}
	var why error
	ls := s.loop.servingShard(rt, int(c.awaited), s.readOnly && c.local)
	if ls == nil {
		why = s.notLeaderError(int(c.awaited))
	} else if _, lacks := ls.lacksSlot(c.db, int(c.awaited)); lacks {
		why = TryAgain
	}
	var v verdict
	if why == nil && !c.local {
		if v = ls.checkCall(&c.call, c.sentArgs()); v.refusal != "" {
			why = DenialText(v.refusal)
		}
	}
	switch {
	case v.wait != nil, (why == NoLeader || why == TryAgain) && now.Before(c.until):
		return false
	case why != nil:
		if shared := s.noteRedirection(why); c.exec == nil {
			why = shared
		}
		c.fail(why)
		return true
	}
	// The slot may have moved to a shard that does not hold the script which the command names by hash.
	w := write{call: &c.call, desc: c.desc, args: command.WithSource(c.desc, c.args, s.host.Scripts.Program), blocking: c.blocking}
	_, leased := command.LeaseOf(c.desc, c.args)
	w.fills = leased || c.exec != nil && c.exec.hasFills
	var p permit
	if !c.local {
		if p = ls.issuePermit(&w); p.shard == nil {
			return false
		}
	}
	b := ls.openBatch(entrySize(w.args))
	switch {
	case b == nil:
		p.release()
	case c.blocking != nil && !c.blocking.isCertainIn(b, &c.call): // it cannot wait, because later calls follow it
		p.release()
		c.fail(TryAgain)
	case c.local:
		b.addRead(w.call, w.desc, w.args, batchreads.Ticket{}, nil)
	default:
		b.addWrite(&p, &w)
	}
	return b != nil
}
