package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// Messages are published in the order of their connection's commands, but do not stall its pipeline (reply_turn.go).

// forSubscribers is the kind of wait while loops are behind in delivering messages.
var forSubscribers = &waitKind{name: "subscribers", poll: func(s *session, _ any, _ time.Time) bool { return !s.host.Messages.IsFull() }}

// runHeldPublish runs a held PUBLISH, or a transaction that only publishes, and sends its reply.
func (s *session) runHeldPublish(r *request) {
	w, begun := s.writer(), node.Monotonic()
	switch {
	case s.origin != nil && s.origin.refused: // it must follow the calls that are sent again
		r.exec = nil
		w.Raw(s.movedReply())
	case r.exec != nil:
		r.beginReply(w).Array(0) // publishSteps replaces the reply
	default:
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

// hasMessages reports whether a command's scripts have published messages.
func (x *result) hasMessages() bool { return x.notes != nil && len(x.notes.messages) > 0 }

// hasMessages reports whether finishing the transaction may publish messages.
func (x *execution) hasMessages() bool {
	return x.serverSteps == publishingSteps || slices.ContainsFunc(x.steps, func(q execStep) bool { return q.result.hasMessages() })
}

// publishSteps runs the server commands of a transaction with publishingSteps, and writes the whole reply to w. data has the
// replies to the other steps.
func (x *execution) publishSteps(w *resp.Writer, data resp.Reply) {
	s := x.session
	w.Array(len(x.steps))
	for i := range x.steps {
		switch step := &x.steps[i]; {
		case !step.isData && !step.forwarded:
			begun := node.Monotonic()
			w.RESP3, s.publishedID = step.resp3, x.takeMessageIDs(1)
			step.entry.Own.Run(Client{s}, step.args, w)
			s.loop.stats[step.entry.ID].Calls++
			s.record(&call{caller: caller{db: step.db}, entry: step.entry}, &outcome{result: takeResult(w, node.Monotonic()-begun), args: step.args}, 0)
		case x.replyLost: // the reply is one error, which stands for each data command
			w.Append(data)
		default:
			w.Append(data.Slice(step.from, step.to))
		}
	}
	s.host.endReply(w)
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
