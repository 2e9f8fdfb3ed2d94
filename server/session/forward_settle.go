package session

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/witness"
)

// An upstream's link is a stream of a ledger, with which package dispatch settles the calls whose replies are lost.

// AsRead implements witness.Call.
func (c *forwardedCall) AsRead() ledger.Read {
	return ledger.Read{Seq: c.Seq, DB: c.db, RESP3: c.resp3, Request: c.Request}
}

// traceIsOutdated reports whether a ready link should move to another ledger.
func (u *upstream) traceIsOutdated() bool {
	if stream := witness.StreamOf(u.Ledger()); stream != nil {
		return !stream.IsCurrent()
	}
	return streamHost{u}.Traces() && !u.session.loop.tracers.HasGivenUp(u.shard)
}

// Traces is false for a link to this node, which cannot fail, and whose batches settle themselves.
func (h streamHost) Traces() bool {
	u, host := h.u, h.u.session.host
	return u.pinned == "" && u.Node() != host.Forwarding.self
}

func (h streamHost) LedgerFor(current dispatch.Ledger) (next dispatch.Ledger, wait bool) {
	return h.u.session.loop.tracers.StreamFor(h.u.shard, h.u.Node(), current, h.u)
}

// Witnessed implements witness.Client.
func (u *upstream) Witnessed() {
	u.step(dispatch.Event{Kind: dispatch.Witnessed})
	u.session.resumeCommands()
}

// completeKeptReply returns the reply that the leader would have sent for a call. The log has only the data commands of a
// transaction, so the replies to its SELECT and PUBLISH commands are added.
func (h *Host) completeKeptReply(c *forwardedCall) resp.Reply {
	kept := resp.Reply{Spooled: c.Spooled, Bytes: c.Reply}
	if !c.isExec() || c.Effect != dispatch.Logged || !gather.HasPrefix(kept, "*") || gather.HasPrefix(kept, "*-1") {
		return kept
	}
	if count, _ := gather.ParseHeader(kept.Prefix(gather.MaxHeaderLine)); count == len(c.parts) {
		return kept
	}
	defer kept.Release()
	var data []resp.Reply
	gather.EachElement(kept, func(from, to int) { data = append(data, kept.Slice(from, to)) })
	commands := c.commands()
	w := h.newWriter(c.resp3)
	w.Array(len(c.parts))
	for _, args := range commands[1 : len(commands)-1] {
		switch e := h.Table.findWithSub(args); {
		case e.Own == nil && len(data) > 0:
			w.Append(data[0])
			data = data[1:]
		case e.Own != nil && e.Own.Publishes:
			w.Int(int64(h.Messages.Subscribers(publishedKind(e), args[1])))
		default:
			w.Simple(reply.OK)
		}
	}
	h.endReply(w)
	whole := w.Output()
	c.Spooled, c.Reply = whole.Spooled, whole.Bytes
	return whole
}

// settledCalls counts the forwarded calls whose replies were lost, and the unknown outcomes of all calls.
type settledCalls struct {
	Recovered atomic.Int64 // answered from a ledger
	Resent    atomic.Int64 // writes that a ledger has shown to have had no effect
	Unknown   atomic.Int64 // reported as INDETERMINATE, or by closing the connection
}

// SettledCalls returns the numbers of forwarded calls that the log has answered, of writes that it has allowed to be sent again,
// and of unknown outcomes that clients have met.
func (h *Host) SettledCalls() (recovered, resent, unknown int64) {
	c := &h.settledCalls
	return c.Recovered.Load(), c.Resent.Load(), c.Unknown.Load()
}
