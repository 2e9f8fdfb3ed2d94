package session

import (
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// All writers for replies to data commands use the host's spool. A large reply is therefore built at the speed of the
// store, regardless of how fast the client reads, and a slow client holds no lock, view or worker.

// spoolTrimTicks is the number of ticks between two calls of spool.Pool.Trim.
const spoolTrimTicks = 10

// limitSpool sets the spool's memory and disk limits from the configuration.
func (h *Host) limitSpool(v *config.Values) {
	h.Spool.SetLimits(replies.SpoolLimit(v, h.Config.Memory()), v.MaxReplySpill)
}

// maintainSpool refreshes the spool's limits and periodically trims it. The first loop calls it on each tick.
func (l *Loop) maintainSpool() {
	h := l.host
	h.limitSpool(h.Config.Load()) // the machine's memory may have changed
	if l.spoolTicks++; l.spoolTicks%spoolTrimTicks == 0 && h.Spool.NeedsTrim() {
		h.Workers.Run(h.Spool.Trim)
	}
}

// newWriter returns a writer for a reply of any size.
func (h *Host) newWriter(resp3 bool) *resp.Writer { return &resp.Writer{RESP3: resp3, Spool: h.Spool} }

// endReply completes the current reply of w. It returns false if the reply did not fit into the spool and was replaced
// by an error.
func (h *Host) endReply(w *resp.Writer) bool {
	err := w.EndReply()
	if err != nil && h.LostReplies.Add(1)%lostRepliesPerWarning == 1 {
		h.Log.Warn("a large reply was replaced by an error", "error", err, "lost_replies", h.LostReplies.Load())
	}
	return err == nil
}

// lostRepliesPerWarning is the number of lost replies per logged warning.
const lostRepliesPerWarning = 100

// encoded wraps the RESP-encoded bytes b in a resp.Reply.
func encoded(b []byte) resp.Reply { return resp.Reply{Bytes: b} }
