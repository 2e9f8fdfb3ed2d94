package session

import (
	"slices"
	"sort"

	"github.com/larder-db/larder/server/resp"
)

// Some work of a command must follow the earlier calls of its connection, but need not delay the later ones. It is queued like a held
// reply (reply_order.go), and runs when those calls are answered:
//
//   - PUBLISH, and the messages of scripts and transactions. A subscriber that receives a message and then reads a key sees the
//     publisher's earlier writes, and a connection's messages keep their order.
//   - A WAIT or WAITAOF that the commits of the earlier calls satisfy.

// heldCallSize is the memory of held work beyond its arguments and its reply.
const heldCallSize = 384

// heldWork is the part of a heldReply that has yet to run. It runs even if the client has disconnected.
type heldWork struct {
	run   func()
	bytes int
}

// executedCalls has the slots of the calls that have left their batch or upstream, and wait for a worker or for their turn. Its keys
// are their sequence numbers.
type executedCalls map[uint64]int

func (x *executedCalls) add(c *call) {
	if *x == nil {
		*x = executedCalls{}
	}
	(*x)[c.seq] = c.slot
}

// hasLater reports whether one of the calls is on slot, and was issued after the given one.
func (x executedCalls) hasLater(seq uint64, slot int) bool {
	for later, laterSlot := range x {
		if later > seq && laterSlot == slot {
			return true
		}
	}
	return false
}

// hold queues work until the given number of calls are answered.
func (s *session) hold(after uint64, args [][]byte, replyBytes int, run func()) {
	work := &heldWork{run: run, bytes: heldCallSize + replyBytes}
	for _, a := range args {
		work.bytes += len(a)
	}
	at := sort.Search(len(s.held), func(i int) bool { return s.held[i].after > after })
	s.held = slices.Insert(s.held, at, heldReply{after: after, work: work})
	s.heldBytes += work.bytes
}

// holdRequest queues a request behind the unfinished calls. run must finish the request that it gets.
func (s *session) holdRequest(r *request, run func(r *request)) step {
	r.keepArgs()
	r.delivery = atOnce
	held := new(*r)
	s.hold(s.issued, r.args, 0, func() { run(held) })
	return inFlight
}

// mustAwaitTurn reports whether a call has overtaken an earlier one, and has messages to publish.
func (s *session) mustAwaitTurn(c *call, o *outcome) bool {
	if c.delivery != inSequence || c.seq == s.finished || s.closed && len(s.held) == 0 {
		return false
	}
	return o.hasMessages() || c.exec != nil && c.exec.hasMessages()
}

// finishInTurn is finish for a call that must wait for the earlier ones.
func (s *session) finishInTurn(c call, o outcome) {
	o.args = resp.CloneArgs(o.arguments())
	o.reply, o.wrote, o.batch = o.reply.Clone(), slices.Clone(o.wrote), nil
	s.executedCalls.add(&c)
	s.hold(c.seq, o.args, o.reply.Len(), func() {
		defer o.reply.Release()
		delete(s.executedCalls, c.seq)
		s.finishingInTurn = true
		s.finish(&c, &o)
		s.finishingInTurn = false
	})
}

// size returns the memory of the held reply or work, in bytes.
func (h *heldReply) size() int {
	if h.work != nil {
		return h.work.bytes
	}
	return h.reply.Len()
}

// abandonRefusedCalls ends the refused calls of a disconnected client, so that the held work behind them runs.
func (s *session) abandonRefusedCalls() {
	refused := s.refusedCalls
	s.refusedCalls = nil
	for _, c := range refused {
		s.completeCall(c.seq, noSlot, resp.Reply{})
	}
}

// dropHeldReplies releases the held replies of a disconnected client. It keeps the held work, whose messages must
// still be published.
func (s *session) dropHeldReplies() {
	var kept []heldReply
	for _, h := range s.held {
		if h.work != nil {
			kept = append(kept, h)
		}
		h.reply.Release()
	}
	if s.held = kept; len(kept) == 0 {
		for _, e := range s.early.ring {
			e.reply.Release()
		}
		s.early, s.heldBytes = earlyReplies{}, 0
	}
}
