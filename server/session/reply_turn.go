package session

import "github.com/larder-db/larder/server/resp"

// A WAIT or WAITAOF that the commits of the earlier calls satisfy must follow those calls, but need not delay the later ones. It is
// queued like a held reply (reply_order.go), and runs when those calls are answered.

// heldCallSize is the memory of held work beyond its arguments.
const heldCallSize = 384

// heldSize returns the memory of a held command, in bytes.
func heldSize(args [][]byte) int {
	size := heldCallSize
	for _, a := range args {
		size += len(a)
	}
	return size
}

// heldWork is the part of a heldReply that has yet to run.
type heldWork struct {
	run   func()
	bytes int
}

// executedCalls has the slots of the calls that have left their batch, and wait for a worker. Its keys are their sequence numbers.
type executedCalls map[uint64]int

func (x *executedCalls) add(c *call) {
	if *x == nil {
		*x = executedCalls{}
	}
	(*x)[c.seq] = c.slot
}

func (x executedCalls) has(seq uint64) bool {
	_, found := x[seq]
	return found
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

// holdRequest queues a request behind the unfinished calls. run must finish the request that it gets.
func (s *session) holdRequest(r *request, run func(r *request)) step {
	r.keepArgs()
	r.delivery = atOnce
	held := new(*r)
	work := &heldWork{run: func() { run(held) }, bytes: heldSize(r.args)}
	s.held = append(s.held, heldReply{after: s.issued, work: work})
	s.heldBytes += work.bytes
	return inFlight
}

// size returns the memory of the held reply or work, in bytes.
func (h *heldReply) size() int {
	if h.work != nil {
		return h.work.bytes
	}
	return h.reply.Len()
}

// abandonRefusedCalls ends the refused calls of a disconnected client, so that the messages behind them leave.
func (s *session) abandonRefusedCalls() {
	refused := s.refusedCalls
	s.refusedCalls = nil
	for _, c := range refused {
		s.completeCall(c.seq, noSlot, resp.Reply{})
	}
}

// dropHeldReplies releases the held replies of a disconnected client. It keeps the early ones while messages wait for their calls.
func (s *session) dropHeldReplies() {
	for _, h := range s.held {
		h.reply.Release()
	}
	s.held = nil
	if s.ignoresReplies() {
		for _, e := range s.early.ring {
			e.reply.Release()
		}
		s.early, s.heldBytes = earlyReplies{}, 0
	}
}
