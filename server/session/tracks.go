package session

import (
	"slices"
	"strconv"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/resp"
)

// TrackingOptions are those of CLIENT TRACKING ON.
type TrackingOptions struct {
	Redirect              uint64 // the client that is told instead; 0: none
	Loop                  int    // whose client that is
	Broadcast             bool
	OptIn, OptOut, NoLoop bool
	Prefixes              []string // of Broadcast
}

// tracks is what a client that tracks keys has asked for.
type tracks struct {
	TrackingOptions
	caching bool // CLIENT CACHING was said for the next command
	was     bool // and for the last one
	broken  bool // the client that is told instead has gone
}

// Tracking is what the client has asked for, and whether it has said CLIENT CACHING since; ok is false if it does not track.
func (c Client) Tracking() (o TrackingOptions, caching, broken, ok bool) {
	t := c.s.tracks
	if t == nil {
		return o, false, false, false
	}
	return t.TrackingOptions, t.caching, t.broken, true
}

// Track has the client told of what changes, from now on.
func (c Client) Track(o TrackingOptions) {
	s, table := c.s, c.s.host.Tracking
	if s.tracks == nil {
		s.tracks = &tracks{}
		table.join()
	}
	if o.Broadcast && len(o.Prefixes) == 0 {
		o.Prefixes = []string{""}
	}
	added := o.Prefixes
	o.Prefixes = slices.Concat(s.tracks.Prefixes, added)
	slices.Sort(o.Prefixes)
	o.Prefixes = slices.Compact(o.Prefixes)
	s.tracks = &tracks{TrackingOptions: o} // another loop may read the old one
	if len(added) > 0 {
		me := s.trackingClient()
		table.change(func(clients map[string][]trackingClient) {
			for _, p := range o.Prefixes {
				clients[p] = append(slices.DeleteFunc(clients[p], func(x trackingClient) bool { return x.id == me.id }), me)
			}
		})
	}
}

// Untrack ends it.
func (c Client) Untrack() { c.s.untrack() }

// SetCaching is CLIENT CACHING: the keys of the next command are tracked, or are not, against the rule.
func (c Client) SetCaching() { c.s.tracks.caching = true }

// OverlappingPrefix finds a prefix of the client's, or one of others, that one overlaps.
func OverlappingPrefix(prefix string, others []string) (string, bool) {
	return overlapping(prefix, others)
}

func (s *session) trackingClient() trackingClient {
	return trackingClient{id: s.conn.ID(), loop: int32(s.loop.id), noLoop: s.tracks.NoLoop}
}

func (s *session) untrack() {
	if s.tracks == nil {
		return
	}
	if me := s.trackingClient(); len(s.tracks.Prefixes) > 0 {
		s.host.Tracking.change(func(clients map[string][]trackingClient) {
			for _, p := range s.tracks.Prefixes {
				clients[p] = slices.DeleteFunc(clients[p], func(x trackingClient) bool { return x.id == me.id })
				if len(clients[p]) == 0 {
					delete(clients, p)
				}
			}
		})
	}
	s.tracks, s.scriptReads = nil, nil
	s.host.Tracking.leave()
}

// next says whether the keys of the next command are to be noted.
func (t *tracks) next() bool {
	return !t.Broadcast && (!t.OptIn || t.caching) && (!t.OptOut || !t.caching)
}

// note notes the keys that a command is about to read, if they are to be tracked.
func (s *session) note(e *Entry, args [][]byte) {
	s.scriptReads = nil
	if e.Row.Name != execName {
		if s.tracks.next() {
			s.noteKeys(e, args)
		}
		return
	}
	if s.multi == nil {
		return
	}
	t := *s.tracks // as each of the transaction's commands finds it
	for _, q := range s.multi.queue {
		if t.caching = t.caching || t.isCaching(q.entry, q.args); t.next() {
			s.noteKeys(q.entry, q.args)
		}
	}
}

// isCaching says whether a queued command is CLIENT CACHING, with the word that goes with the client's rule.
func (t *tracks) isCaching(e *Entry, args [][]byte) bool {
	return e.Own != nil && e.Name == "client|caching" && (t.OptIn && resp.IsWord(args[2], "YES") || t.OptOut && resp.IsWord(args[2], "NO"))
}

func (s *session) noteKeys(e *Entry, args [][]byte) {
	if e.Own != nil || e.Row.Flags&(command.ReadOnly|command.RunsScript) == 0 {
		return
	}
	if e.Row.Flags&command.RunsScript != 0 {
		s.trackScript(e, args)
		return
	}
	places, whole := s.loop.keys.of(e.Row, args)
	if !whole {
		return
	}
	me := s.trackingClient()
	me.stays = s.unfinished() > 0 || s.multi != nil // a change of its own may come before the read
	for _, i := range places {
		s.host.Tracking.note(args[i], me)
	}
}

// endCaching ends the effect of CLIENT CACHING, which is for one command.
func (s *session) endCaching(e *Entry) {
	if t := s.tracks; t != nil && s.multi == nil && e != nil && e.Row.Name != "CLIENT" {
		t.was, t.caching = t.caching, false
	}
}

// RedirectedInvalidations is the channel on which clients in RESP2 are told.
const RedirectedInvalidations = "__redis__:invalidate"

// sendInvalidation sends changed keys to the client, or to the one that it has named (REDIRECT); nil: all keys.
func (s *session) sendInvalidation(keys []string) {
	t := s.tracks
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
			s.loop.transport.Post(s.redirectionBroken)
		case to.resp3:
			to.receivesForOthers = true
			subscriber{to}.Deliver(invalidationHead, keysReply(keys, true))
		case to.subscribed.Any():
			subscriber{to}.Deliver(redirectedHead, keysReply(keys, resp3))
		}
	})
}

// redirectionBroken says that the client which is told instead has gone.
func (s *session) redirectionBroken() {
	t := s.tracks
	if s.closed || t == nil {
		return
	}
	if t.broken = true; s.resp3 {
		push := redcon.AppendBulkString([]byte(">2\r\n"), "tracking-redir-broken")
		subscriber{s}.Deliver(redcon.AppendInt(push, int64(t.Redirect)), nil)
	}
}

var (
	invalidationHead = redcon.AppendBulkString([]byte(">2\r\n"), "invalidate")
	redirectedHead   = redcon.AppendBulkString(redcon.AppendBulkString([]byte("*3\r\n"), "message"), RedirectedInvalidations)
)

// keysReply is an array of keys; nil: the absent value.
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
