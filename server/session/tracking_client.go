package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/tracking"
)

// Tracking returns the client's tracking options, whether CLIENT CACHING applies to its next command, and whether its
// REDIRECT target has disconnected. ok is false if tracking is off.
func (c Client) Tracking() (o tracking.Options, caching, broken, ok bool) {
	t := &c.s.tracking
	return t.Options(), t.IsCaching(), t.IsRedirectBroken(), t.IsOn()
}

// Track turns tracking on, or replaces its options. Prefixes are added to the existing ones.
func (c Client) Track(o tracking.Options) {
	c.s.tracking.TurnOn(c.s.host.Tracking.table, subscriber{c.s}, o)
}

// Untrack turns tracking off.
func (c Client) Untrack() { c.s.tracking.TurnOff() }

// SetCaching implements CLIENT CACHING: it inverts the OPTIN or OPTOUT default for the next command.
func (c Client) SetCaching() { c.s.tracking.SetCaching(true) }

// Identity implements tracking.Conn.
func (s subscriber) Identity() tracking.Identity {
	return tracking.Identity{ID: s.conn.ID(), Loop: s.loop.id, IsNode: s.origin != nil}
}

// Tracking implements tracking.Conn.
func (s subscriber) Tracking() *tracking.Client { return &s.tracking }

// Account implements tracking.Conn.
func (s subscriber) Account() tracking.Account { return s.identity.Account() }

// IsSubscribed implements tracking.Conn.
func (s subscriber) IsSubscribed() bool { return s.listener.Any() }

// NoteOwnChange implements tracking.Conn.
func (s subscriber) NoteOwnChange() {
	if s.keyWaits.current != nil {
		s.keyWaits.current.changedKeys = true
	}
}

// trackCommand reports the keys that a command, or each command of an EXEC, is about to read or write. Tracking must be on.
func (s *session) trackCommand(r *request) {
	t, caching := &s.tracking, r.caching
	t.BeginCommand()
	commands := []queuedCommand{{Entry: r.entry, Args: r.args}}
	if r.isExec() && s.multi != nil {
		commands = s.multi.Commands
	}
	for _, q := range commands {
		desc, args := q.Entry.Descriptor, q.Args
		if desc.Flags&command.Write != 0 && s.forwards() && !s.isReadOnlyScript(desc, args) {
			positions, _ := s.loop.keyIndexes.Lookup(desc, args)
			t.NoteWrite(args, positions, desc.Flags&command.TouchesAll != 0)
		}
		switch {
		case q.Entry.Own != nil:
			caching = caching || q.Entry.Name == "client|caching" && t.AcceptsCaching(args[2])
		case !t.Tracks(caching):
		case desc.Flags&command.RunsScript != 0:
			var declared []int
			if len(s.upstreams) > 0 || s.forwards() && !s.host.Forwarding.Leads() {
				declared, _ = s.loop.keyIndexes.Lookup(desc, args)
			}
			t.TrackScript(args, declared)
		case desc.Flags&command.ReadOnly != 0:
			if positions, whole := s.loop.keyIndexes.Lookup(desc, args); whole {
				t.TrackKeys(args, positions, s.unfinished() > 0 || s.multi != nil)
			}
		}
	}
	r.stale = t.Stale()
}

// invalidateOwnWrite queues the invalidations that directly follow the reply to an unfinished call.
func (s *session) invalidateOwnWrite(c *call) {
	// The number of the call does not tell whether a command has followed, because a read that this node answers at once is no call.
	if s.tracking.Stale() == c.stale && s.replies.IsLatest(c.seq) {
		s.tracking.Untrack(c.stale, s.replies.HeldLast())
	}
	if pushes := s.tracking.InvalidateStale(c.stale, !s.isAnswering()); pushes != nil {
		s.replies.HoldBehind(c.seq, encoded(pushes))
	}
}

// submit enqueues a call. If its scripts' reads are tracked, a hidden call for them follows, unless the call has one already.
func (u *upstream) submit(c *forwardedCall) {
	reads, state, known := c.reads, c.caller, c.reportsReads
	c.reportsReads = reads != nil
	if u.enqueue(c); reads == nil || known || !u.isOpen() {
		return
	}
	sentAt := process.Uptime()
	report := newHiddenCall(state, dispatch.ReadsCommand, "END")
	report.onReply = func(answer []byte) { u.session.tracking.TrackReported(reads, answer, sentAt) }
	u.enqueue(report)
}

// serveReads runs dispatch.ReadsCommand at the leader.
func (s *session) serveReads(r *request) step {
	begins := len(r.args) == 2 && string(r.args[1]) == "BEGIN"
	if !begins && s.unfinished() > 0 {
		return retry
	}
	if s.origin.IsRefused() { // the follower repeats this call after the refused script
		return s.refuseForwarded(r)
	}
	w := s.writer()
	if begins {
		s.tracking.BeginCollecting()
		w.Simple(reply.OK)
	} else {
		s.tracking.EndCollecting(w)
	}
	return s.respond(r, w, untimed)
}
