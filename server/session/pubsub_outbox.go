package session

import (
	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/server/node"
)

// heldPublish is a call in an outbox: a PUBLISH behind unfinished calls, or a transaction that only publishes.
type heldPublish struct {
	call
	args [][]byte
	sent publication
}

// Publish implements outbox.Message.
func (p *heldPublish) Publish() {
	if p.exec != nil {
		p.exec.publishMessages(p.messageID)
	} else {
		p.sent = p.session.host.publish(p.messageID, p.entry, p.args)
	}
}

// outcome returns the outcome of a call that has been published. A transaction replaces the reply.
func (p *heldPublish) outcome() *outcome {
	return &outcome{result: result{took: p.sent.took}, reply: encoded(redcon.AppendInt(nil, int64(p.sent.receivers))), args: p.args}
}

// holdPublish adds a request to the outbox.
func (s *session) holdPublish(r *request) step {
	r.keepArgs()
	p, bytes := &heldPublish{call: *s.issue(r), args: r.args}, heldSize(r.args)
	if r.exec != nil {
		bytes += r.exec.queued.Bytes()
	}
	s.outbox.Add(&s.replies.Order, p.seq, p, bytes)
	s.advanceOutbox()
	return inFlight
}

// advanceOutbox publishes the held messages whose turn has come, and finishes their calls. It must follow each call that is
// answered or captured. Reentrant calls do nothing.
func (s *session) advanceOutbox() {
	if s.advancingOutbox {
		return
	}
	s.advancingOutbox = true
	calls := &s.replies.Order
	for {
		// After a refusal, an answered call may yet run on another leader, and the messages must follow it there.
		if !s.origin.IsRefused() {
			s.outbox.AdvanceTo(s.outbox.FirstUnexecuted(calls))
		}
		if !s.outbox.HasOldestCall(calls) {
			break
		}
		if p, published := s.outbox.TakeOldest(calls); published {
			s.finish(&p.call, p.outcome())
		} else { // it returns to the forwarding node
			s.finishUnapplied(p.call, s.origin.MovedReply())
		}
		if s.ignoresReplies() {
			s.replies.DropAll()
		}
		s.listener.Hear() // the client may be a subscriber itself
	}
	s.advancingOutbox = false
}

// refuseHeldPublishes adds the unpublished calls of the outbox to the refused ones, which are about to be forwarded. If they stayed
// here, the next leader would publish the messages of later transactions before theirs. In a spread database, no such transaction is
// in flight, and the messages keep waiting for all shards.
func (s *session) refuseHeldPublishes(rt *node.Routing) {
	for _, p := range s.outbox.Withdraw(&s.replies.Order, func(p *heldPublish) bool { return rt.IsWhole(p.db) }) {
		s.refusedCalls.add(&refusedCall{call: p.call, args: s.host.Table.withOriginalName(p.entry, p.args)})
	}
}
