package replies

import (
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/transport"
)

// Client is the owner of an Output.
type Client interface {
	// Resume continues with the commands that the Output has paused.
	Resume()
	// Addr returns the client's address, for the log.
	Addr() string
	// IsExempt reports whether the client may exceed its share of the Budget (CLIENT NO-EVICT).
	IsExempt() bool
}

// Output writes a client's replies to its connection, in order and within the limits.
type Output struct {
	Order
	conn      *transport.Conn
	scheduler *Scheduler
	client    Client

	ended     bool // the connection closes in place of all further replies
	unflushed bool // see QueueInterim
	deferred  bool // it is in Scheduler.deferred
	throttled bool // it is in Scheduler.throttled

	iteration uint64 // the event loop iteration to which quota applies
	quota     int    // unread bytes beyond which the client waits for the next iteration

	lastReply    time.Time // of the last reply that was not immediate
	lastUnread   int       // unread bytes when the client was last found beyond its share
	stalledSince time.Time // since when it has read nothing while beyond its share, or zero
	overSoftAt   time.Time // since when its output has exceeded the soft limit, or zero
}

// Init connects the Output to a connection of the scheduler's loop.
func (o *Output) Init(conn *transport.Conn, scheduler *Scheduler, client Client) {
	o.conn, o.scheduler, o.client = conn, scheduler, client
}

// unknownOutcome is the reply to a write that may or may not have been applied.
const unknownOutcome = "-" + gather.Indeterminate + "\r\n"

// closingOutcome is the text of CloseInstead. It is no valid reply.
const closingOutcome = "?" + unknownOutcome

// CloseInstead replaces a reply for which IsUnknownOutcome is true. When its turn has come, the connection closes.
var CloseInstead = resp.Reply{Bytes: []byte(closingOutcome)}

// IsUnknownOutcome reports whether a reply is that of a write that may or may not have been applied.
func IsUnknownOutcome(reply resp.Reply) bool { return string(reply.Bytes) == unknownOutcome }

// Send writes a reply, or a part of one, whose turn has come.
func (o *Output) Send(reply resp.Reply) {
	switch {
	case o.ended:
		return
	case string(reply.Bytes) == closingOutcome:
		o.scheduler.budget.Unknown.Add(1)
		o.End()
		return
	case IsUnknownOutcome(reply) && !o.conn.Trusted(): // otherwise the client's node counts it
		o.scheduler.budget.Unknown.Add(1)
	}
	if reply.Spooled != nil {
		o.conn.WriteSpooled(reply.Spooled)
	}
	o.conn.Write(reply.Bytes)
}

// Queue sends a reply, or holds a copy of it until all earlier calls are answered.
func (o *Output) Queue(reply resp.Reply) {
	if o.Unfinished() > 0 {
		o.holdCopy(reply)
		return
	}
	invariants.Check(len(o.held) == 0, "replies: a reply overtakes a held one")
	o.Send(reply)
}

// QueueInterim is Queue for a reply that may wait for a later one, such as QUEUED. It leaves with the next output, or after
// Flush. That saves a packet, and a wake-up of the client.
func (o *Output) QueueInterim(reply resp.Reply) {
	if o.Unfinished() > 0 || o.ended || reply.Spooled != nil {
		o.Queue(reply)
		return
	}
	o.conn.WriteLater(reply.Bytes)
	o.unflushed = true
}

// Flush sends the replies of QueueInterim.
func (o *Output) Flush() {
	if o.unflushed {
		o.unflushed = false
		o.conn.Flush()
	}
}

// Complete accepts the reply to a call on a hash slot, and sends all replies that are now in order. It reports whether there were any.
func (o *Output) Complete(seq uint64, slot int, reply resp.Reply) (sent bool) {
	if !o.answer(seq, slot, reply) {
		return false
	}
	o.Touch()
	o.Send(reply)
	for o.isHolding() {
		switch h, ok := o.next(); {
		case !ok:
			return true
		case h.work != nil:
			h.work.run()
		default:
			o.Send(h.reply)
			h.reply.Release()
		}
	}
	return true
}

// MinUncopied is the size from which a reply is worth writing to the socket without a copy in the output buffer.
const MinUncopied = 16 << 10

// MayBypass reports whether a reply may bypass the output buffer: it is next in order, is not spooled, and is within the limit.
func (o *Output) MayBypass(reply resp.Reply, limit config.OutputLimit) bool {
	return o.Unfinished() == 0 && !o.ended && reply.Spooled == nil && (limit.Hard == 0 || int64(len(reply.Bytes)) <= limit.Hard)
}

// End closes the connection after the output so far.
func (o *Output) End() {
	o.ended = true
	o.conn.CloseAfterFlush()
}

// HasEnded reports whether further replies are dropped.
func (o *Output) HasEnded() bool { return o.ended }

// Touch records that the client gets a reply for which it has waited.
func (o *Output) Touch() { o.lastReply = o.conn.Loop().Now() }

// LastActive returns the time of the client's last input or of the last Touch, whichever is later.
func (o *Output) LastActive() time.Time {
	if last := o.conn.LastInteraction(); last.After(o.lastReply) {
		return last
	}
	return o.lastReply
}

// Enforce closes the connection if its unread output exceeds the hard limit.
func (o *Output) Enforce(limit config.OutputLimit) {
	if limit.Hard > 0 { // most clients have none, and this test is inlined
		o.enforceHard(limit.Hard)
	}
}

func (o *Output) enforceHard(limit int64) {
	if int64(o.conn.OutputBuffered()) > limit {
		o.CloseSlow(limit)
	}
}

// EnforceOnPush is Enforce after a push message. It also counts the held replies and the bytes that the caller has delayed. Pushes
// cannot be throttled, so it closes a client that exceeds its share too.
func (o *Output) EnforceOnPush(limit config.OutputLimit, delayed int) {
	unread := o.conn.OutputBuffered()
	if limit.Hard > 0 && int64(unread+o.bytes+delayed) > limit.Hard {
		o.CloseSlow(limit.Hard)
	} else if unread > o.scheduler.unchecked && !o.client.IsExempt() {
		if share := o.scheduler.budget.share(); unread > share {
			o.scheduler.budget.Evicted.Add(1)
			o.CloseSlow(int64(share))
		}
	}
}

// EnforceSoft closes the connection if its unread output has exceeded the soft limit for too long. It is called on each tick.
func (o *Output) EnforceSoft(limit config.OutputLimit, now time.Time) {
	switch {
	case limit.Soft == 0 || int64(o.conn.OutputBuffered()) <= limit.Soft:
		o.overSoftAt = time.Time{}
	case o.overSoftAt.IsZero():
		o.overSoftAt = now
	case now.Sub(o.overSoftAt) > time.Duration(limit.SoftSeconds)*time.Second:
		o.CloseSlow(limit.Soft)
	}
}

// CloseSlow logs, counts and closes a client that has exceeded a limit on its output.
func (o *Output) CloseSlow(limit int64) {
	if o.conn.Closing() {
		return
	}
	b := o.scheduler.budget
	b.OverLimit.Add(1)
	b.Log.Warn("closing a client that reads its replies too slowly", "client", o.conn.ID(), "addr", o.client.Addr(), "unread_bytes", o.conn.OutputBuffered(), "limit_bytes", limit)
	o.conn.Close()
}

// Pauses reports whether a client with more unread output than Scheduler.Unchecked must stop running commands in the given
// iteration of its loop. If so, the scheduler will resume it.
func (o *Output) Pauses(iteration uint64) bool {
	unread := o.conn.OutputBuffered()
	if o.iteration != iteration {
		o.iteration, o.quota = iteration, unread+maxIterationOutput
	}
	if unread > o.quota {
		o.Defer()
		return true
	}
	return !o.IsWithinShare()
}

// IsWithinShare reports whether the unread output is within the client's share. If not, the next tick resumes the client.
func (o *Output) IsWithinShare() bool {
	s, unread := o.scheduler, o.conn.OutputBuffered()
	if unread <= s.unchecked || o.client.IsExempt() || unread <= s.budget.share() {
		return true
	}
	if !o.throttled {
		o.throttled = true
		s.throttled = append(s.throttled, o)
	}
	return false
}

// Defer resumes the client in the next iteration of its loop.
func (o *Output) Defer() {
	if o.deferred {
		return
	}
	s := o.scheduler
	o.deferred = true
	s.deferred = append(s.deferred, o)
	if len(s.deferred) == 1 {
		s.post(s.resume)
	}
}

// IsDeferred reports whether the client waits for the next iteration of its loop.
func (o *Output) IsDeferred() bool { return o.deferred }

// IsThrottled reports whether the client has been beyond its share since the last tick.
func (o *Output) IsThrottled() bool { return o.throttled }

// evictIfStalled closes a client that has more than share unread bytes, and has read nothing for timeout.
func (o *Output) evictIfStalled(share int, now time.Time, timeout time.Duration) {
	unread := o.conn.OutputBuffered()
	switch {
	case unread <= share || o.client.IsExempt():
		o.stalledSince = time.Time{}
		return
	case o.stalledSince.IsZero() || unread < o.lastUnread:
		o.stalledSince = now
	case now.Sub(o.stalledSince) > timeout:
		b := o.scheduler.budget
		b.Log.Warn("closing a client that does not read its replies while reply memory is short: make it read while it sends, or raise maxmemory-clients",
			"client", o.conn.ID(), "addr", o.client.Addr(), "unread_bytes", unread)
		b.Evicted.Add(1)
		o.conn.Close()
	}
	o.lastUnread = unread
}
