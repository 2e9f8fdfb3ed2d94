package session

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/command"
)

// This node learns of a forwarded write only after its reply, from the local replica or from the relay. Until then, the writer's
// own cache would return the old value. The reply therefore brings the invalidations for the keys that the command names.

// staleKeys are the keys in a client's cache that one of its requests may change.
type staleKeys struct {
	keys []string
	all  bool
}

// noteOwnWrite adds the cached keys that a command of the request may change to r.stale.
func (s *session) noteOwnWrite(r *request, e *Entry, args [][]byte) {
	t := s.tracking
	if e.Row.Flags&command.Write == 0 || !s.forwards() || s.isReadOnlyScript(e.Row, args) {
		return
	}
	x := staleKeys{all: e.Row.Flags&command.TouchesAll != 0}
	positions, _ := s.loop.keyIndexes.Lookup(e.Row, args)
	for _, i := range positions {
		matches := func(prefix string) bool { return bytes.HasPrefix(args[i], []byte(prefix)) }
		if !t.NoLoop && (slices.ContainsFunc(t.Prefixes, matches) || s.host.Tracking.findKey(args[i], s.id(), false)) {
			x.keys = append(x.keys, string(args[i]))
		}
	}
	if r.stale != nil {
		r.stale.keys, r.stale.all = append(r.stale.keys, x.keys...), r.stale.all || x.all
	} else if x.all || x.keys != nil {
		r.stale = new(x)
	}
}

// isLatestCommand reports whether the session has begun no command after an unfinished write. The count of issued calls does not
// tell, because a read that this node answers at once is not a call.
func (s *session) isLatestCommand(write *call) bool {
	return s.tracking != nil && s.tracking.lastStale == write.stale && s.replies.IsLatest(write.seq)
}

// invalidateOwnWrite queues the invalidations that directly follow the reply to an unfinished call.
func (s *session) invalidateOwnWrite(c *call) {
	keys := slices.Compact(slices.Sorted(slices.Values(c.stale.keys)))
	if s.isLatestCommand(c) { // no later command has read the keys, so one invalidation of each is enough
		s.loop.sendInvalidations()
		queued := map[string]bool{}
		for held := range s.replies.HeldLast() {
			queued[string(held)] = true
		}
		keys = slices.DeleteFunc(keys, func(key string) bool {
			s.host.Tracking.findKey([]byte(key), s.id(), true)
			return queued[string(invalidationOf([]string{key}))]
		})
	}
	messages := slices.Collect(slices.Chunk(keys, 1))
	if c.stale.all {
		messages = [][]string{nil}
	}
	var pushes []byte
	for _, keys := range messages {
		if s.tracking == nil { // the client has exceeded its output limit
			return
		}
		if s.tracking.Redirect != 0 || !s.resp3 || s.isAnswering() {
			s.sendInvalidation(keys)
		} else {
			pushes = append(pushes, invalidationOf(keys)...)
		}
	}
	s.replies.HoldBehind(c.seq, encoded(pushes))
}

// invalidationOf returns the RESP3 push that invalidates keys.
func invalidationOf(keys []string) []byte {
	return slices.Concat(invalidationHead, keysReply(keys, true))
}
