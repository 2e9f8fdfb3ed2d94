package session

import (
	"time"

	"github.com/larder-db/larder/server/node"
)

// PUBLISH is ordered with the other commands of its connection: a subscriber that receives the message and then reads a
// key sees the publisher's earlier writes. But PUBLISH does not stall the pipeline. If calls are unfinished, it is
// queued like a held reply (reply_order.go) and runs when they are answered.

// heldCallSize is the memory of a held request beyond its arguments.
const heldCallSize = 384

// forSubscribers is the kind of wait while loops are behind in delivering messages.
var forSubscribers = &waitKind{name: "subscribers", poll: func(s *session, _ any, _ time.Time) bool { return !s.host.Messages.IsFull() }}

// holdPublish queues a publishing command behind the unfinished calls.
func (s *session) holdPublish(r *request) step {
	r.keepArgs()
	r.delivery = atOnce
	h := heldReply{after: s.issued, call: new(*r)}
	s.held = append(s.held, h)
	s.heldBytes += h.size()
	return inFlight
}

// size returns the memory of the held reply or command, in bytes.
func (h *heldReply) size() int {
	if h.call == nil {
		return h.reply.Len()
	}
	size := heldCallSize
	for _, a := range h.call.args {
		size += len(a)
	}
	return size
}

// runHeld runs a held command and sends its reply. The client may have disconnected.
func (s *session) runHeld(r *request) {
	w, begun := s.writer(), node.Monotonic()
	if s.origin != nil && s.origin.refused { // it must follow the calls that are sent again
		w.Raw(s.movedReply())
	} else {
		s.publishedID = r.messageID
		r.entry.Own.Run(Client{s}, r.args, w)
	}
	s.respond(r, w, node.Monotonic()-begun)
	late := s.delayed // the client may be a subscriber itself; messages that are already held go first
	s.delayed, s.delayedBytes = nil, 0
	for _, message := range late {
		subscriber{s}.Deliver(nil, message)
	}
}

// dropHeldReplies releases the held replies of a disconnected client. It keeps the held commands, whose messages must
// still be published.
func (s *session) dropHeldReplies() {
	var kept []heldReply
	for _, h := range s.held {
		if h.call != nil {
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

// publishRemaining publishes the remaining messages of a transaction whose client disconnected before all steps ran.
func (x *execution) publishRemaining() {
	for _, step := range x.steps[x.nextStep:] {
		if own := step.entry.Own; own != nil && own.Publishes && !step.forwarded {
			x.session.publishedID = x.takeMessageIDs(1)
			own.Run(Client{x.session}, step.args, x.session.writer())
		}
	}
}
