package tracking

import (
	"strconv"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/resp"
)

// maxQueuedInvalidations limits a loop's queue. Beyond it, the loop's clients flush their whole caches.
const maxQueuedInvalidations = 1 << 16

// loopState is a table's state for one event loop.
type loopState struct {
	clients map[uint64]*Client // with tracking on; only the loop uses it
	send    func()             // calls Send; allocated once

	mu struct {
		lock.Leaf
		queue []invalidation // if it is not empty, a call of Send has been posted
	}
}

// invalidation is a pending notification that a cached key has changed.
type invalidation struct {
	id        uint64 // client ID; 0 invalidates all keys of all clients
	key       string
	prefix    string // the matching prefix, if broadcast is set
	broadcast bool   // caused by a BCAST subscription
	db        int    // the key's database, if broadcast is set
	own       bool   // caused by the client's own command
	shard     uint32 // the local replica that has applied the change, if broadcast is set; otherwise 0
	local     bool   // a flush that is not passed on to other nodes
}

// enqueue adds an invalidation to a loop's queue, and wakes the loop if the queue was empty.
func (t *Table) enqueue(loop int, x invalidation) {
	if l := &t.loops[loop]; l.add(x) {
		t.host.Post(loop, l.send)
	}
}

func (l *loopState) add(x invalidation) (wasEmpty bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch n := len(l.mu.queue); {
	case n > 0 && x.id == 0 && l.mu.queue[n-1].id == 0: // a flush is already queued
		l.mu.queue[n-1].local = l.mu.queue[n-1].local && x.local
	case n == maxQueuedInvalidations:
		l.mu.queue = []invalidation{{}}
	default:
		l.mu.queue = append(l.mu.queue, x)
		return n == 0
	}
	return false
}

// take empties the queue and returns its contents.
func (l *loopState) take() (queue []invalidation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue, l.mu.queue = l.mu.queue, nil
	return queue
}

// Send sends the queued invalidations of the calling loop. BCAST keys are combined into one message per client and prefix.
func (t *Table) Send(loop int) {
	l := &t.loops[loop]
	var combined broadcasts
	for _, x := range l.take() {
		if x.id == 0 {
			l.flushCaches(x.local)
			continue
		}
		c := l.clients[x.id]
		if c == nil {
			continue
		}
		if x.own {
			c.on.conn.NoteOwnChange()
		}
		switch {
		case !x.broadcast:
			c.send([]string{x.key})
		case c.on.IsNode:
			c.relay(&x)
		case c.mayKnowKey(x.db, x.key):
			combined.add(broadcast{x.id, x.prefix}, x.key)
		}
	}
	for _, b := range combined.order {
		if c := l.clients[b.id]; c != nil {
			c.send(combined.keys[b])
		}
	}
}

// flushCaches invalidates all keys of the loop's clients. If local is set, it omits other nodes.
func (l *loopState) flushCaches(local bool) {
	for _, c := range l.clients {
		if !local || !c.on.IsNode {
			c.send(nil)
		}
	}
}

// broadcast identifies the message about one prefix to one client.
type broadcast struct {
	id     uint64
	prefix string
}

type broadcastKey struct {
	broadcast
	key string
}

// broadcasts collects the keys of such messages. A message names a key once, even if it changed in several databases.
type broadcasts struct {
	order []broadcast
	keys  map[broadcast][]string
	seen  map[broadcastKey]bool
}

func (x *broadcasts) add(b broadcast, key string) {
	if x.keys == nil {
		x.keys, x.seen = map[broadcast][]string{}, map[broadcastKey]bool{}
	}
	if x.seen[broadcastKey{b, key}] {
		return
	}
	x.seen[broadcastKey{b, key}] = true
	if x.keys[b] == nil {
		x.order = append(x.order, b)
	}
	x.keys[b] = append(x.keys[b], key)
}

// mayKnowKey reports whether the client's user has any permission for a key.
func (c *Client) mayKnowKey(db int, key string) bool {
	r := c.on.conn.Account().User().Rights
	return r.Unlimited || r.MayKnowIn(db, []byte(key))
}

// RedirectChannel is the channel on which RESP2 clients receive invalidations.
const RedirectChannel = "__redis__:invalidate"

var (
	invalidationHead = redcon.AppendBulkString([]byte(">2\r\n"), "invalidate")
	redirectedHead   = redcon.AppendBulkString(redcon.AppendBulkString([]byte("*3\r\n"), "message"), RedirectChannel)
)

// send sends an invalidation message to the client or its REDIRECT target. Nil keys invalidate everything. If the message exceeds
// the client's output limit, tracking is off afterwards.
func (c *Client) send(keys []string) {
	on, resp3 := c.on, c.on.conn.RESP3()
	if on.options.Redirect == 0 {
		if resp3 {
			on.conn.Deliver(invalidationHead, keysReply(keys, true))
		}
		return
	}
	host, ownLoop, loop, id := on.table.host, on.Loop, on.options.Loop, on.options.Redirect
	host.Post(loop, func() {
		switch to := host.Conn(loop, id); {
		case to == nil:
			host.Post(ownLoop, c.notifyRedirectBroken)
		case to.RESP3():
			to.Tracking().receivesForOthers = true
			to.Deliver(invalidationHead, keysReply(keys, true))
		case to.IsSubscribed():
			to.Deliver(redirectedHead, keysReply(keys, resp3))
		}
	})
}

// notifyRedirectBroken records that the REDIRECT target has disconnected, and notifies a RESP3 client.
func (c *Client) notifyRedirectBroken() {
	if c.on == nil {
		return
	}
	c.on.redirectBroken = true
	if c.on.conn.RESP3() {
		push := redcon.AppendBulkString([]byte(">2\r\n"), "tracking-redir-broken")
		c.on.conn.Deliver(redcon.AppendInt(push, int64(c.on.options.Redirect)), nil)
	}
}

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
