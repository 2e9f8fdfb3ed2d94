package session

import (
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/resp"
)

// TrackingOptions are the options of CLIENT TRACKING ON.
type TrackingOptions struct {
	Redirect              uint64 // ID of the client that receives the invalidations instead, or 0
	Loop                  int    // the event loop of that client
	Broadcast             bool
	OptIn, OptOut, NoLoop bool
	Prefixes              []string // for Broadcast
}

// trackingState is the state of a client with tracking on.
type trackingState struct {
	TrackingOptions
	caching        bool   // CLIENT CACHING applies to the next command
	redirectBroken bool   // the REDIRECT target has disconnected
	shard          uint32 // for another node, the shard whose changes it gets; 0 for all

	lastStale *staleKeys // of the latest command; nil if that changes no cached key

	registration, keptRegistration *trackingClient // see session.trackingClient; may be nil
}

// Tracking returns the client's tracking options, whether CLIENT CACHING applies to its next command, and whether its
// REDIRECT target has disconnected. ok is false if tracking is off.
func (c Client) Tracking() (o TrackingOptions, caching, broken, ok bool) {
	t := c.s.tracking
	if t == nil {
		return o, false, false, false
	}
	return t.TrackingOptions, t.caching, t.redirectBroken, true
}

// Track turns tracking on, or replaces its options. Prefixes are added to the existing ones.
func (c Client) Track(o TrackingOptions) {
	s, table := c.s, c.s.host.Tracking
	if s.trackingIsOff == nil {
		s.trackingIsOff = new(atomic.Bool)
	}
	s.trackingIsOff.Store(false)
	if s.tracking == nil {
		s.tracking = &trackingState{}
		if table.addClient(); s.origin != nil {
			table.nodes.Add(1)
		}
	}
	if o.Broadcast && len(o.Prefixes) == 0 {
		o.Prefixes = []string{""}
	}
	added := o.Prefixes
	o.Prefixes = slices.Concat(s.tracking.Prefixes, added)
	slices.Sort(o.Prefixes)
	o.Prefixes = slices.Compact(o.Prefixes)
	s.tracking = &trackingState{TrackingOptions: o} // another loop may still read the old state
	if len(added) > 0 {
		table.broadcast.add(o.Prefixes, s.trackingClient(false))
	}
}

// Untrack turns tracking off.
func (c Client) Untrack() { c.s.untrack() }

// SetCaching implements CLIENT CACHING: it inverts the OPTIN or OPTOUT default for the next command.
func (c Client) SetCaching() { c.s.tracking.caching = true }

// OverlappingPrefix returns the first of others that is a prefix of prefix or starts with it, and whether there is one.
func OverlappingPrefix(prefix string, others []string) (string, bool) {
	return findOverlap(prefix, others)
}

// trackingClient returns the client's current registration, with the given trackingClient.keepAfterOwnWrite.
func (s *session) trackingClient(keepAfterOwnWrite bool) *trackingClient {
	t := s.tracking
	known := &t.registration
	if keepAfterOwnWrite {
		known = &t.keptRegistration
	}
	if *known == nil || (*known).account != s.identity.Account() {
		*known = &trackingClient{id: s.conn.ID(), account: s.identity.Account(), isOff: s.trackingIsOff, loop: int32(s.loop.id), noLoop: t.NoLoop, keepAfterOwnWrite: keepAfterOwnWrite}
	}
	return *known
}

// untrack turns tracking off, if it is on, and ends the client's BCAST subscriptions.
func (s *session) untrack() {
	if s.tracking == nil {
		return
	}
	s.host.Tracking.broadcast.remove(s.tracking.Prefixes, s.conn.ID())
	s.tracking, s.scriptReads = nil, nil
	s.trackingIsOff.Store(true)
	if s.host.Tracking.removeClient(); s.origin != nil {
		s.host.Tracking.nodes.Add(-1)
	}
}

// tracks reports whether the keys of a command must be tracked individually. caching is set if CLIENT CACHING applies to it.
func (t *trackingState) tracks(caching bool) bool {
	return !t.Broadcast && (!t.OptIn || caching) && (!t.OptOut || !caching)
}

// trackCommand tracks the keys that a command, or each command of an EXEC, is about to read, if the tracking mode
// selects it.
func (s *session) trackCommand(r *request) {
	s.scriptReads, r.stale = nil, nil
	t, caching := s.tracking, r.caching
	defer func() { t.lastStale = r.stale }()
	s.noteOwnWrite(r, r.entry, r.args)
	if !r.isExec() && t.tracks(caching) {
		s.trackKeys(r.entry, r.args)
	}
	if !r.isExec() || s.multi == nil {
		return
	}
	for _, q := range s.multi.Commands {
		s.noteOwnWrite(r, q.Entry, q.Args)
		if caching = caching || t.isCaching(q.Entry, q.Args); t.tracks(caching) {
			s.trackKeys(q.Entry, q.Args)
		}
	}
}

// isCaching reports whether a queued command is a CLIENT CACHING that is valid in the client's mode.
func (t *trackingState) isCaching(e *Entry, args [][]byte) bool {
	return e.Own != nil && e.Name == "client|caching" && (t.OptIn && resp.IsWord(args[2], "YES") || t.OptOut && resp.IsWord(args[2], "NO"))
}

// trackKeys tracks the keys of a read or a script. It ignores other commands.
func (s *session) trackKeys(e *Entry, args [][]byte) {
	if e.Own != nil || e.Row.Flags&(command.ReadOnly|command.RunsScript) == 0 {
		return
	}
	if e.Row.Flags&command.RunsScript != 0 {
		s.trackScript(e, args)
		return
	}
	places, whole := s.loop.keyIndexes.Lookup(e.Row, args)
	if !whole {
		return
	}
	me := s.trackingClient(s.unfinished() > 0 || s.multi != nil) // a write of its own may be applied before the read
	for _, i := range places {
		s.host.Tracking.trackKey(args[i], me)
	}
}

// endCaching ends the effect of CLIENT CACHING after the command e, unless e is a CLIENT command or a transaction is
// open.
func (s *session) endCaching(e *Entry) {
	if t := s.tracking; t != nil && s.multi == nil && !strings.HasPrefix(e.Name, "client") {
		t.caching = false
	}
}

// RedirectedInvalidations is the channel on which RESP2 clients receive invalidations.
const RedirectedInvalidations = "__redis__:invalidate"

// sendInvalidation sends an invalidation message to the client or its REDIRECT target. Nil keys invalidate everything.
func (s *session) sendInvalidation(keys []string) {
	t := s.tracking
	if t.Redirect == 0 {
		if s.resp3 {
			subscriber{s}.Deliver(invalidationHead, keysReply(keys, true))
		}
		return
	}
	resp3 := s.resp3
	s.host.loops[t.Loop].transport.Post(func() {
		to := s.host.loops[t.Loop].sessions[t.Redirect]
		switch {
		case to == nil:
			s.loop.transport.Post(s.notifyRedirectBroken)
		case to.resp3:
			to.receivesForOthers = true
			subscriber{to}.Deliver(invalidationHead, keysReply(keys, true))
		case to.subscribed.Any():
			subscriber{to}.Deliver(redirectedHead, keysReply(keys, resp3))
		}
	})
}

// notifyRedirectBroken records that the REDIRECT target has disconnected, and notifies a RESP3 client.
func (s *session) notifyRedirectBroken() {
	t := s.tracking
	if s.closed || t == nil {
		return
	}
	if t.redirectBroken = true; s.resp3 {
		push := redcon.AppendBulkString([]byte(">2\r\n"), "tracking-redir-broken")
		subscriber{s}.Deliver(redcon.AppendInt(push, int64(t.Redirect)), nil)
	}
}

var (
	invalidationHead = redcon.AppendBulkString([]byte(">2\r\n"), "invalidate")
	redirectedHead   = redcon.AppendBulkString(redcon.AppendBulkString([]byte("*3\r\n"), "message"), RedirectedInvalidations)
)

// keysReply encodes keys as an array, or as null if keys is nil.
func keysReply(keys []string, resp3 bool) []byte {
	if keys == nil {
		w := resp.Writer{RESP3: resp3}
		w.Null()
		return w.Buf
	}
	b := append(strconv.AppendInt([]byte{'*'}, int64(len(keys)), 10), "\r\n"...)
	for _, k := range keys {
		b = redcon.AppendBulkString(b, k)
	}
	return b
}
