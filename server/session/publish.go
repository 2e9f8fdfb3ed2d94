package session

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/resp"
)

// A message takes its place among the commands of its connection: a subscriber that receives it, and then reads a key that was written
// before, finds the write. But no command waits for PUBLISH. After unfinished calls it is held as a finished reply is (replies.go),
// and runs when they are answered.

// heldCall is a command that runs when its place has come.
type heldCall struct {
	entry  *Entry
	args   [][]byte
	silent bool // the reply is not wanted
}

// heldCallSize is what one takes beside its arguments.
const heldCallSize = 256

// forSubscribers waits for loops that lag behind in taking messages.
var forSubscribers = &waitKind{name: "subscribers", poll: func(s *session, _ any, _ time.Time) bool { return !s.host.Messages.IsFull() }}

// publishes runs a command that sends a message, or returns false if it has to wait.
func (s *session) publishes(e *Entry, args [][]byte) bool {
	if s.host.Messages.IsFull() {
		s.loop.endRead()
		s.block(forSubscribers, nil)
		return false
	}
	if s.unfinished() == 0 {
		return s.serve(e, args)
	}
	s.loop.stats[e.ID].Calls++
	c := &heldCall{entry: e, args: resp.CloneArgs(args), silent: s.silent()}
	s.client.skipNext = false
	h := held{after: s.issued, call: c}
	s.held = append(s.held, h)
	s.heldBytes += h.size()
	return true
}

// size is what the reply, or the command, takes.
func (h *held) size() int {
	if h.call == nil {
		return h.reply.Len()
	}
	size := heldCallSize
	for _, a := range h.call.args {
		size += len(a)
	}
	return size
}

// runHeld runs a command whose place has come. Its client may have gone.
func (s *session) runHeld(c *heldCall) {
	w := s.writer()
	begun := node.Monotonic()
	c.entry.Own.Run(Client{s}, c.args, w)
	s.recordDuration(c.entry, c.args, node.Monotonic()-begun)
	if !c.silent {
		s.host.endReply(w)
		s.send(w.Output())
	}
	late := s.late // the client may be a subscriber itself; messages that are held stay first
	s.late, s.lateBytes = nil, 0
	for _, message := range late {
		subscriber{s}.Deliver(nil, message)
	}
}

// keepMessages leaves of what is held the messages alone: the client has gone, but what it has published is still to be sent.
func (s *session) keepMessages() {
	var kept []held
	for _, h := range s.held {
		if h.call != nil {
			kept = append(kept, h)
		}
		h.reply.Release()
	}
	if s.held = kept; len(kept) == 0 {
		s.early, s.heldBytes = earlyReplies{}, 0
	}
}

// publishRest sends the messages of a transaction whose client has gone before all its steps were run.
func (x *execution) publishRest() {
	for _, step := range x.steps[x.next:] {
		if own := step.entry.Own; own != nil && own.Publishes && !step.sent {
			own.Run(Client{x.session}, step.args, x.session.writer())
		}
	}
}

// channelsRow is a command whose arguments are all shard channels: a replica may serve them after READONLY, since nodes pass on their
// messages.
var channelsRow = &command.Command{Name: "SSUBSCRIBE", Flags: command.ReadOnly, Keys: KeysRow.Keys}

// routeChannels says why a command about shard channels is not run here, if slots decide.
func (s *session) routeChannels(e *Entry, args [][]byte) (slot int, why error) {
	if e.Own == nil || e.Own.Channels == nil || !s.inCluster() {
		return noSlot, nil
	}
	channels := e.Own.Channels(args)
	if len(channels) == 0 {
		return noSlot, nil
	}
	_, slot, why = s.route(channelsRow, append([][]byte{args[0]}, channels...))
	return slot, why
}

// scriptMessages are what the scripts of a call of a batch have published.
type scriptMessages struct {
	call int
	list []resp.Message
}

// publish sends what the scripts of the i-th call have published, before the call's client has the reply.
func (b *batch) publish(i int) {
	if len(b.messages) == 0 || b.messages[0].call != i {
		return
	}
	for _, m := range b.messages[0].list {
		kind := pubsub.Channel
		if m.Shard {
			kind = pubsub.ShardChannel
		}
		b.loop.host.Messages.Publish(kind, m.Channel, m.Text)
	}
	b.messages = b.messages[1:]
}
