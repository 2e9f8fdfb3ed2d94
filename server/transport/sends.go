package transport

import (
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/sys/nonblock"
)

// A SendWatcher records how far certain replies have come, so that it knows even if the process is killed. A reply stays unsent
// until the one system call that can pass its last byte to the kernel. The methods are called on the loop.
type SendWatcher interface {
	// BeginSend is called before such a call. It returns an empty receipt for it, or nil if it has none.
	BeginSend() *nonblock.Receipt
	// MarkSending reports that a reply is in doubt once that receipt has the given bytes. Another mark follows the call.
	MarkSending(reply, bytes uint64)
	// MarkUnsent reports that the end of a reply is still in the process.
	MarkUnsent(reply uint64)
	// MarkInDoubt reports that the peer may or may not get a reply if the socket is closed now.
	MarkInDoubt(reply uint64)
	// MarkSent reports that the kernel has transmitted a reply.
	MarkSent(reply uint64)
}

// A watchedReply is a reply whose last byte is still in the process.
type watchedReply struct{ id, end uint64 }

// watchedReplies are ordered by their ends, which are offsets in one stream of bytes.
type watchedReplies []watchedReply

// upTo returns the replies that end at or before an offset.
func (w watchedReplies) upTo(offset uint64) watchedReplies {
	n := 0
	for n < len(w) && w[n].end <= offset {
		n++
	}
	return w[:n]
}

// drop removes the first n replies.
func (w *watchedReplies) drop(n int) {
	switch {
	case n < len(*w):
		*w = (*w)[n:]
	case cap(*w) == 1: // a worker reuses it
		*w = (*w)[:0]
	default:
		*w = nil
	}
}

// WatchSend reports the progress of the reply that has just been written to w, which must always be the same. WriteNow must not
// have written that reply.
func (c *Conn) WatchSend(w SendWatcher, reply uint64) {
	invariants.Check(c.out.size() > 0 || c.closing, "transport: a reply is watched after it was sent")
	c.sendWatcher = w
	c.watched = append(c.watched, watchedReply{reply, c.outputEnd()})
}

// outputEnd returns the offset at which the output so far ends.
func (c *Conn) outputEnd() uint64 { return c.sent + uint64(c.out.size()) }

// doubtWatched is called before a link that cannot follow the replies gets all of the output.
func (c *Conn) doubtWatched() {
	for _, r := range c.watched {
		c.sendWatcher.MarkInDoubt(r.id)
	}
	c.watched.drop(len(c.watched))
}
