package session

import (
	"errors"
	"slices"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// The leader tags the calls that it logs (internal/calltag): those of a ledger's stream, and those that may publish messages.

// isStaleIn reports whether a call belongs to a ledger whose calls the shard no longer logs.
func (c *call) isStaleIn(sh *node.Shard) bool {
	return c.stream != nil && !sh.Group.AcceptsLedger(c.stream.Ledger())
}

// errorReply is ErrorReply for the call's proposal. After dispatch.UnknownReply, the session refuses all further commands.
func (c *call) errorReply(err error) []byte {
	if c.stream != nil && errors.Is(err, raftfsm.ErrIndeterminate) {
		c.session.origin.Refuse()
		return []byte(dispatch.UnknownReply)
	}
	return ErrorReply(err)
}

// writeProposalError writes errorReply.
func (c *call) writeProposalError(w *resp.Writer, err error) {
	if reply := c.errorReply(err); string(reply) == dispatch.UnknownReply {
		w.Raw(reply)
	} else {
		gather.WriteError(w, reply)
	}
}

// traceTag returns the tag of a call that has a stream.
func (c *call) traceTag() calltag.Tag { return c.stream.Tag(c.streamSeq, c.resp3) }

// tagWrite tags the write that has just been added to the batch, if it needs that.
func (b *batch) tagWrite(w *write) {
	var t calltag.Tag
	if w.stream != nil {
		t = w.traceTag()
		w.stream.NoteProtected()
		if x := w.blocking; x != nil {
			t.Blocked, t.Form = x.holds, x.wanted.Form() // later calls may follow a certain pop, so even its error is final
		}
	}
	if w.mayPublishIn(b.owner) {
		if w.messageID == 0 {
			w.messageID = calltag.NewMessageID(b.loop.host.Node.Random(), false)
		}
		t.MessageID, t.Messages = w.messageID, w.exec.messages()
	}
	if t.Ledger != 0 || t.MessageID != 0 {
		b.commands.Tag(t)
	}
}

// mayPublishIn reports whether a write may publish messages that must outlast this leader.
func (w *write) mayPublishIn(ls *loopShard) bool {
	switch {
	case ls.term == 0:
		return false
	case w.exec != nil:
		return slices.ContainsFunc(w.exec.steps, func(q execStep) bool {
			if q.isData {
				return q.Entry.Descriptor.Flags&command.RunsScript != 0 && mayUsePubSub(ls.shard, q.Entry.Descriptor, q.Args, q.Program)
			}
			return q.Entry.Own.Publishes
		})
	case w.desc.Flags&command.RunsScript == 0:
		return false
	}
	return mayUsePubSub(ls.shard, w.entry.Descriptor, command.Unlogged(w.args), w.program)
}

// messages returns the messages of a transaction's PUBLISH commands. x may be nil.
func (x *execution) messages() (list []calltag.Message) {
	if x == nil {
		return nil
	}
	for i := range x.steps {
		if q := &x.steps[i]; !q.isData && q.Entry.Own.Publishes {
			list = append(list, calltag.Message{Shard: publishedKind(q.Entry) == pubsub.ShardChannel, Channel: q.Args[1], Text: q.Args[2]})
		}
	}
	return list
}

// takeMessageIDs returns the first of the IDs for the transaction's next n messages, or 0 if they have none.
func (x *execution) takeMessageIDs(n int) (first uint64) {
	if x.firstMessageID == 0 {
		return 0
	}
	first = x.firstMessageID + x.usedMessageIDs
	x.usedMessageIDs += uint64(n)
	return first
}

// publishedKind returns the kind of channel to which PUBLISH or SPUBLISH publishes.
func publishedKind(e *Entry) pubsub.Kind {
	if e.Own.Channels != nil {
		return pubsub.ShardChannel
	}
	return pubsub.Channel
}

// TagPop describes the command that serves a blocked client, which is the last write of b. Any goroutine may call it.
func (x *keyWait) TagPop(b *engine.Batch) {
	if t := x.tag; t.Ledger != 0 {
		t.Blocked, t.Form = true, x.Wanted.Form()
		b.Tag(t)
	}
}

// bindTerm chooses the term for a batch that is about to be opened. While batches are in flight, it keeps theirs: if the
// leadership has changed, they may fail, and a later call must not overtake them.
func (ls *loopShard) bindTerm() {
	if ls.term == 0 || ls.inFlight == 0 && ls.open == nil {
		ls.term = ls.shard.ProposalTerm()
	}
}
