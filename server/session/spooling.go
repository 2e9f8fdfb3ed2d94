package session

import (
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
)

// Every writer of replies to data commands has the host's spool. A large reply is therefore built at the speed of the store, whatever
// the speed of its client, and a slow client holds no lock, view or worker.

const (
	// spoolMemoryDivisor is the fraction of maxmemory that spooled replies may occupy, and minSpoolMemory the lower bound in bytes.
	// The fronts' budget already excludes that memory (node.Budgets). An explicit maxmemory-clients replaces both.
	spoolMemoryDivisor = 16
	minSpoolMemory     = 16 << 20
	// spoolTrimTicks is the number of ticks between two calls of spool.Pool.Trim.
	spoolTrimTicks = 10
	// maxHeaderLine bounds the encoding of an integer, or of the header of an array.
	maxHeaderLine = 24
)

// limitSpool applies the configuration to the spool.
func (h *Host) limitSpool(v *config.Values) {
	memory := unreadBound(v, h.Config.Memory())
	if v.MaxMemory.Bytes > 0 && v.MaxMemoryClients == (config.MemorySize{}) {
		memory = spoolReserve(v)
	}
	h.Spool.SetLimits(memory, v.MaxReplySpill)
}

// spoolReserve returns the memory that the spool may occupy without reducing the fronts' budget.
func spoolReserve(v *config.Values) int64 {
	return max(v.MaxMemory.Bytes/spoolMemoryDivisor, minSpoolMemory)
}

// maintainSpool is called at each tick of the first loop.
func (l *Loop) maintainSpool() {
	h := l.host
	h.limitSpool(h.Config.Load()) // the machine's memory may have changed
	if l.spoolTicks++; l.spoolTicks%spoolTrimTicks == 0 && h.Spool.NeedsTrim() {
		h.Workers.Run(h.Spool.Trim)
	}
}

// spillIsShort reports whether replies occupy more than half of max-reply-spill.
func (h *Host) spillIsShort() bool { return h.Spool.OnDisk() > h.Config.Load().MaxReplySpill/2 }

// newWriter returns a writer for a reply of any size.
func (h *Host) newWriter(resp3 bool) *resp.Writer { return &resp.Writer{RESP3: resp3, Spool: h.Spool} }

// endReply completes the current reply of w. It reports whether the reply is whole, and was not replaced by an error.
func (h *Host) endReply(w *resp.Writer) bool {
	err := w.EndReply()
	if err != nil && h.LostReplies.Add(1)%lostRepliesPerWarning == 1 {
		h.Log.Warn("a large reply was replaced by an error", "error", err, "lost_replies", h.LostReplies.Load())
	}
	return err == nil
}

// moveReply appends the reply of another writer to w, and empties that writer.
func (h *Host) moveReply(w, from *resp.Writer) {
	h.endReply(from)
	if out := from.Output(); string(out.Prefix(1)) == "-" {
		fail(w, out.Prefix(out.Len()))
	} else {
		w.Append(out)
	}
	from.Reset()
}

// lostRepliesPerWarning limits the warnings about lost replies.
const lostRepliesPerWarning = 100

// send appends a reply to the connection's output.
func (s *session) send(reply resp.Reply) {
	if reply.Spooled != nil {
		s.conn.WriteSpooled(reply.Spooled)
	}
	s.conn.Write(reply.Bytes)
}

// encoded returns the reply that consists of b.
func encoded(b []byte) resp.Reply { return resp.Reply{Bytes: b} }
