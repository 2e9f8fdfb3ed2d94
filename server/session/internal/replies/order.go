// Package replies sends a client's replies in the order of its commands, and limits the output that it leaves unread.
//
// A call is a command whose reply comes later, from a batch, a worker or another node. Calls are numbered from 0, and may complete
// in any order. Invariants:
//
//   - Each call is answered exactly once.
//   - The reply to a call leaves after those to all earlier calls. Any other reply leaves after the replies to the calls that
//     were issued before it, and before the reply to the next one.
//   - Order.Bytes counts all memory that waits for an earlier reply.
//
// Order is the data structure, and does no I/O. Output connects it to a connection, and applies the limits (budget.go). Both
// belong to one event loop, whose Scheduler resumes the clients that a limit has paused.
package replies

import (
	"cmp"
	"iter"
	"slices"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/resp"
)

const (
	// MaxUnfinished limits the unfinished calls of one client.
	MaxUnfinished = 65536
	// MaxHeldBytes limits the memory that waits for earlier calls. Beyond it, further commands wait.
	MaxHeldBytes = 1 << 20
	// shortRepliesBytes is the size of a buffer that consecutive short replies share, such as the QUEUED of a transaction.
	shortRepliesBytes = 48
)

// Order numbers a client's calls, and holds the replies whose turn has not come. The zero value has no calls.
type Order struct {
	issued   uint64       // the number of the next call
	finished uint64       // the replies to all calls before this one have left; at most issued
	bytes    int          // of held, early, and the reservations; never negative
	held     []heldReply  // sorted by after, which is between finished and issued
	early    earlyReplies // of unfinished calls
	// executed has the slots of the unfinished calls that have left their batch and wait for a worker, by their numbers. It may be nil.
	executed map[uint64]int
}

// heldReply is a reply that is no call's, or work that produces one.
type heldReply struct {
	after  uint64 // it leaves when Order.finished reaches this value
	reply  resp.Reply
	work   *heldWork // runs at that point instead, or nil
	shared bool      // reply holds consecutive short replies
}

type heldWork struct {
	run   func()
	bytes int
}

func (h *heldReply) size() int {
	if h.work != nil {
		return h.work.bytes
	}
	return h.reply.Len()
}

// Issue begins a call, and returns its number.
func (o *Order) Issue() (seq uint64) {
	o.issued++
	return o.issued - 1
}

// Issued returns the number of the next call.
func (o *Order) Issued() uint64 { return o.issued }

// Finished returns the number of the oldest call whose reply has not left, or Issued if there is none.
func (o *Order) Finished() uint64 { return o.finished }

// Unfinished returns the number of calls whose replies have not left.
func (o *Order) Unfinished() uint64 { return o.issued - o.finished }

// Running returns the number of unfinished calls that are neither answered nor marked as executed.
func (o *Order) Running() int { return int(o.Unfinished()) - o.early.count - len(o.executed) }

// IsLatest reports whether no call has been issued after seq.
func (o *Order) IsLatest(seq uint64) bool { return seq+1 == o.issued }

// IsFull reports whether further commands must wait for the unfinished calls.
func (o *Order) IsFull() bool { return o.Unfinished() >= MaxUnfinished || o.bytes > MaxHeldBytes }

// Bytes returns the memory that waits for earlier calls.
func (o *Order) Bytes() int { return o.bytes }

// Held returns the number of held buffers, without the replies to calls.
func (o *Order) Held() int { return len(o.held) }

// Reserve adds memory to Bytes that waits for earlier calls outside the Order. The caller must release it.
func (o *Order) Reserve(bytes int) { o.bytes += bytes }

// Release reverses Reserve.
func (o *Order) Release(bytes int) {
	o.bytes -= bytes
	invariants.Check(o.bytes >= 0, "replies: more memory is released than was reserved")
}

// HasReply reports whether a call has been answered, and waits for an earlier one.
func (o *Order) HasReply(seq uint64) bool { return o.early.has(seq) }

// MarkExecuted records that a call on a hash slot has its position in the shard's history, but no reply yet.
func (o *Order) MarkExecuted(seq uint64, slot int) {
	if o.executed == nil {
		o.executed = map[uint64]int{}
	}
	o.executed[seq] = slot
}

// UnmarkExecuted reverses MarkExecuted. It must precede the call's reply.
func (o *Order) UnmarkExecuted(seq uint64) { delete(o.executed, seq) }

// Executed returns the number of calls that are marked as executed.
func (o *Order) Executed() int { return len(o.executed) }

// HasRun reports whether an unfinished call has been answered or is marked as executed.
func (o *Order) HasRun(seq uint64) bool {
	_, isExecuted := o.executed[seq]
	return isExecuted || o.early.has(seq)
}

// IsOvertaken reports whether a call on slot that was issued after seq has run.
func (o *Order) IsOvertaken(seq uint64, slot int) bool {
	for later, laterSlot := range o.executed {
		if later > seq && laterSlot == slot {
			return true
		}
	}
	return o.early.hasLaterReply(seq, slot)
}

// Hold queues a reply behind all calls so far. It takes ownership of the buffer.
func (o *Order) Hold(reply resp.Reply) {
	o.held = append(o.held, heldReply{after: o.issued, reply: reply})
	o.bytes += reply.Len()
}

// HoldWork queues a function behind all calls so far. It runs in the position of a reply, and may send one with Output.Send.
func (o *Order) HoldWork(run func(), bytes int) {
	o.held = append(o.held, heldReply{after: o.issued, work: &heldWork{run: run, bytes: bytes}})
	o.bytes += bytes
}

// HoldBehind queues a reply directly behind that of an unfinished call. It takes ownership of the buffer.
func (o *Order) HoldBehind(seq uint64, reply resp.Reply) {
	o.insertBehind(seq, heldReply{reply: reply})
}

// HoldWorkBehind is like HoldBehind for a function.
func (o *Order) HoldWorkBehind(seq uint64, run func(), bytes int) {
	o.insertBehind(seq, heldReply{work: &heldWork{run: run, bytes: bytes}})
}

func (o *Order) insertBehind(seq uint64, h heldReply) {
	invariants.Check(o.finished <= seq && seq < o.issued, "replies: a reply is held behind a call that has finished")
	invariants.Check(!o.early.has(seq), "replies: a reply is held behind a call that has been answered")
	h.after = seq + 1
	at, _ := slices.BinarySearchFunc(o.held, h.after, func(h heldReply, after uint64) int { return cmp.Compare(h.after, after) })
	o.held = slices.Insert(o.held, at, h)
	o.bytes += h.size()
}

// HeldLast yields the buffers that are held behind the latest call.
func (o *Order) HeldLast() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, h := range o.held {
			if h.after == o.issued && !yield(h.reply.Bytes) {
				return
			}
		}
	}
}

// holdCopy is Hold for a buffer that the caller keeps.
func (o *Order) holdCopy(reply resp.Reply) {
	switch {
	case reply.Len() == 0: // a suppressed reply needs no position
	case reply.Spooled == nil && len(reply.Bytes) <= shortRepliesBytes/4:
		o.holdShort(reply.Bytes)
	default:
		o.Hold(reply.Clone())
	}
}

// holdShort holds a copy of a short reply, in the buffer of the previous one if possible.
func (o *Order) holdShort(reply []byte) {
	if len(o.held) == 0 || !o.held[len(o.held)-1].takes(o.issued, reply) {
		o.held = append(o.held, heldReply{after: o.issued, reply: resp.Reply{Bytes: make([]byte, 0, shortRepliesBytes)}, shared: true})
	}
	last := &o.held[len(o.held)-1].reply
	last.Bytes = append(last.Bytes, reply...)
	o.bytes += len(reply)
}

// takes reports whether a short reply that follows the given number of calls can be appended to h.
func (h *heldReply) takes(after uint64, reply []byte) bool {
	return h.shared && h.after == after && len(h.reply.Bytes)+len(reply) <= shortRepliesBytes
}

// answer accepts the reply to a call on a hash slot. If that is the oldest call, it reports true, and the caller must send the reply
// and then all that next returns. Otherwise it keeps a copy.
func (o *Order) answer(seq uint64, slot int, reply resp.Reply) (isNext bool) {
	if invariants.Enabled {
		invariants.Check(seq < o.issued, "replies: a call is answered before it is issued")
		invariants.Check(seq >= o.finished && !o.early.has(seq), "replies: a call is answered twice")
	}
	if seq != o.finished {
		o.early.add(earlyReply{seq: seq, slot: slot, reply: reply.Clone()}, o.finished)
		o.bytes += reply.Len()
		return false
	}
	o.finishOldest()
	return true
}

func (o *Order) finishOldest() {
	if invariants.Enabled {
		invariants.Check(!o.hasDueReply(), "replies: the reply to a call overtakes a held one")
	}
	o.finished++
}

func (o *Order) hasDueReply() bool { return len(o.held) > 0 && o.held[0].after <= o.finished }

// isHolding reports whether next may return anything.
func (o *Order) isHolding() bool { return o.held != nil || o.early.count > 0 }

// next removes and returns the reply or the work whose turn has come, if any. The caller releases the reply.
func (o *Order) next() (h heldReply, ok bool) {
	if o.hasDueReply() {
		h, o.held[0] = o.held[0], heldReply{}
		if o.held = o.held[1:]; len(o.held) == 0 {
			o.held = nil
		}
	} else if h.reply, ok = o.early.take(o.finished); ok {
		o.finishOldest()
	} else {
		return h, false
	}
	o.Release(h.size())
	return h, true
}

// DropHeld releases the held replies of a client that has disconnected. Its calls still finish in order.
func (o *Order) DropHeld() {
	for _, h := range o.held {
		o.Release(h.size())
		h.reply.Release()
	}
	o.held = nil
}

// DropAll is DropHeld, and also releases the replies to calls. No call may be answered afterwards.
func (o *Order) DropAll() {
	o.DropHeld()
	for _, e := range o.early.ring {
		o.Release(e.reply.Len())
		e.reply.Release()
	}
	o.early = earlyReplies{}
}
