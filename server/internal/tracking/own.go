package tracking

import (
	"bytes"
	"iter"
	"slices"
)

// A node learns of a forwarded write only after its reply, from the local replica or from the relay. Until then, the writer's
// own cache would return the old value. The reply therefore brings the invalidations for the keys that the command names.

// Stale has the keys in a client's cache that one of its commands may change.
type Stale struct {
	keys []string
	all  bool
}

// NoteWrite records that the current command is forwarded, and may change the keys at the given positions of args, or all keys.
// Tracking must be on.
func (c *Client) NoteWrite(args [][]byte, positions []int, all bool) {
	on := c.on
	var keys []string
	for _, i := range positions {
		if !on.options.NoLoop && on.mayCache(args[i]) {
			keys = append(keys, string(args[i]))
		}
	}
	if !all && keys == nil {
		return
	}
	if on.stale == nil {
		on.stale = new(Stale)
	}
	on.stale.keys = append(on.stale.keys, keys...)
	on.stale.all = on.stale.all || all
}

func (on *state) mayCache(key []byte) bool {
	matches := func(prefix string) bool { return bytes.HasPrefix(key, []byte(prefix)) }
	return slices.ContainsFunc(on.options.Prefixes, matches) || on.table.findKey(key, on.ID, false)
}

// Stale returns the cached keys that the latest command may change, or nil if there are none.
func (c *Client) Stale() *Stale {
	if c.on == nil {
		return nil
	}
	return c.on.stale
}

// Untrack prevents a second invalidation of the stale keys of the latest command: no later command has read them. It sends the
// queued invalidations, and then omits the keys whose invalidations held yields, because they already follow the command's reply.
func (c *Client) Untrack(x *Stale, held iter.Seq[[]byte]) {
	on := c.on
	on.table.Send(on.Loop)
	queued := map[string]bool{}
	for push := range held {
		queued[string(push)] = true
	}
	x.keys = slices.DeleteFunc(x.keys, func(key string) bool {
		on.table.findKey([]byte(key), on.ID, true)
		return queued[string(invalidationOf([]string{key}))]
	})
}

// InvalidateStale invalidates stale keys. If inline is set, it returns the messages that the caller must send directly behind the
// command's reply. It sends all others itself.
func (c *Client) InvalidateStale(x *Stale, inline bool) (pushes []byte) {
	slices.Sort(x.keys)
	messages := slices.Collect(slices.Chunk(slices.Compact(x.keys), 1))
	if x.all {
		messages = [][]string{nil}
	}
	for _, keys := range messages {
		switch {
		case c.on == nil:
			return nil
		case inline && c.on.options.Redirect == 0 && c.on.conn.RESP3():
			pushes = append(pushes, invalidationOf(keys)...)
		default:
			c.send(keys)
		}
	}
	return pushes
}

// invalidationOf returns the RESP3 push that invalidates keys.
func invalidationOf(keys []string) []byte {
	return slices.Concat(invalidationHead, keysReply(keys, true))
}
