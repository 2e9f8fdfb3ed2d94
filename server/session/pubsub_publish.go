package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// The leader publishes the messages of a script or a transaction in Apply, directly after the call and under the shard's lock, like
// keyspace notifications. They therefore leave in the order of the log, and wait for no client, loop or worker. The connection's
// earlier unlogged messages leave just before them (package outbox).

// forSubscribers is the kind of wait while loops are behind in delivering messages.
var forSubscribers = &waitKind{name: "subscribers", charged: waits.WriteAdmission, poll: func(s *session, _ any, _ time.Time) bool { return !s.host.Messages.IsFull() }}

// publication is the result of a PUBLISH or SPUBLISH whose reply is written later. The zero value means that it has not run.
type publication struct {
	done      bool
	receivers int32
	took      time.Duration
}

// publishes reports whether the command is PUBLISH or SPUBLISH.
func (e *Entry) publishes() bool { return e.Own != nil && e.Own.Publishes }

// publish runs PUBLISH or SPUBLISH, on any goroutine. id may be 0.
func (h *Host) publish(id uint64, e *Entry, args [][]byte) publication {
	begun := process.Uptime()
	receivers := h.Messages.Once().Publish(id, publishedKind(e), args[1], args[2])
	return publication{done: true, receivers: int32(receivers), took: process.Uptime() - begun}
}

// publishCall publishes the messages of call i, which has just run, and the unlogged ones that have waited for it.
func (b *batch) publishCall(i int) {
	n := &b.pending[i]
	if n.session == b.loop.discard || b.mayRunAgain(i) {
		return
	}
	outbox := &n.session.outbox
	switch x := n.exec; {
	case n.hasMessages():
		outbox.AdvanceTo(n.seq)
		n.publishMessages(b.loop.host.Messages, n.messageID)
	case x != nil && x.hasMessages() && (x.out.begun || n.isCaptured()):
		outbox.AdvanceTo(n.seq)
		x.publishMessages(n.messageID)
	case !outbox.HasWaiting():
		outbox.NoteExecuted(n.seq)
		return
	}
	outbox.NoteExecuted(n.seq)
	b.lastCallEnd = process.Uptime() // the next call's duration excludes the messages
}

// mayRunAgain reports whether the shard has refused call i, or its script has yielded.
func (b *batch) mayRunAgain(i int) bool {
	n := &b.pending[i]
	if !n.failed() {
		return false
	}
	_, refused := b.commands.Refused(i)
	return refused || n.notes.yielded
}

// hasMessages reports whether a command's script has left messages to publish.
func (x *result) hasMessages() bool { return x.notes != nil && len(x.notes.messages) > 0 }

// publishMessages publishes and removes those messages. id is that of the first one, or 0 if they have none.
func (x *result) publishMessages(hub *pubsub.Hub, id uint64) {
	for _, m := range x.notes.messages {
		kind := pubsub.Channel
		if m.Shard {
			kind = pubsub.ShardChannel
		}
		hub.Once().Publish(id, kind, m.Channel, m.Text)
		if id != 0 {
			id++
		}
	}
	x.notes.messages = nil
}

// hasMessages reports whether the transaction has a PUBLISH, or a script that has left messages.
func (x *execution) hasMessages() bool {
	for i := range x.steps {
		if q := &x.steps[i]; q.publishesHere() || q.result.hasMessages() {
			return true
		}
	}
	return false
}

// publishesHere reports whether the step is a PUBLISH or SPUBLISH that this node runs.
func (q *execStep) publishesHere() bool { return q.Entry.publishes() && !q.forwarded }

// delaysMessages reports whether the step is a server command whose effect the transaction's later messages must follow: it changes
// subscriptions or data.
func (q *execStep) delaysMessages() bool {
	return !q.isData && (q.Entry.Own.Confirms || q.Entry.Descriptor.Flags&command.Write != 0)
}

// publishMessages publishes the messages of the transaction's scripts, and then those of its PUBLISH commands that no step delays.
// id is that of the first message, or 0.
func (x *execution) publishMessages(id uint64) {
	x.firstMessageID = id
	for i := range x.steps {
		if r := &x.steps[i].result; r.hasMessages() {
			r.publishMessages(x.session.host.Messages, x.takeMessageIDs(len(r.notes.messages)))
		}
	}
	for i := 0; i < len(x.steps) && !x.steps[i].delaysMessages(); i++ {
		x.publishStep(&x.steps[i])
	}
}

// publishStep publishes the message of a step, if it has one that has not left yet.
func (x *execution) publishStep(q *execStep) {
	if q.publishesHere() && !q.sent.done {
		q.sent = x.session.host.publish(x.takeMessageIDs(1), q.Entry, q.Args)
	}
}

// publishRemaining publishes the remaining messages of a transaction whose client disconnected before all steps ran.
func (x *execution) publishRemaining() {
	for i := range x.steps {
		x.publishStep(&x.steps[i])
	}
}

// answerPublishingStep writes the reply to a PUBLISH, and records it.
func (x *execution) answerPublishingStep(q *execStep, w *resp.Writer) {
	s := x.session
	x.publishStep(q)
	w.Int(int64(q.sent.receivers))
	s.loop.metrics.AddCall(q.Entry.ID)
	s.record(&call{caller: caller{db: q.db}, entry: q.Entry}, &outcome{result: result{took: q.sent.took}, args: q.Args}, 0)
}

// answerPublishingSteps writes the whole reply to a transaction with multi.PublishingSteps. data has the replies to its other steps.
func (x *execution) answerPublishingSteps(w *resp.Writer, data resp.Reply) {
	w.Array(len(x.steps))
	for i := range x.steps {
		switch step := &x.steps[i]; {
		case step.publishesHere():
			x.answerPublishingStep(step, w)
		case x.replyLost: // the reply is one error, which stands for each data command
			w.Append(data)
		default:
			w.Append(data.Slice(step.from, step.to))
		}
	}
	x.session.host.endReply(w)
}

// logsMessages reports whether a transaction that reads and publishes is logged, so that the next leader knows its reply and its
// messages. It is not if there can be no other leader, or if the log has no room.
func (ls *loopShard) logsMessages() bool {
	return ls.shard.ProposalTerm() != 0 && ls.shard.Refuse(command.Exec()) == ""
}

// messagesMayOvertake reports whether a script or a transaction must wait in cluster mode, because its commit could publish messages
// before an earlier call has run: one on another shard, or on a slot that a migration may freeze. Without cluster mode, joinFlight
// prevents that.
func (s *session) messagesMayOvertake(r *request, sh *node.Shard) bool {
	if !s.inCluster() || s.unfinished() == 0 {
		return false
	}
	v := s.host.Node.Routing.Load().View
	start := s.streak.Start(sh.ID, r.slot, s.replies.Issued(), v != nil && len(v.Metadata.Migrations) > 0)
	switch {
	case s.outbox.FirstUnexecuted(&s.replies.Order) >= start:
		return false
	case !r.isExec():
		return s.mayPublish(sh, r.entry.Descriptor, r.args)
	}
	return s.multi.Publishes || slices.ContainsFunc(s.multi.Commands, func(q queuedCommand) bool { return s.mayPublish(sh, q.Entry.Descriptor, q.Args) })
}
