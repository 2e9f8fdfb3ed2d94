package replies

import "github.com/larder-db/larder/server/resp"

// earlyReply is the reply to a call that completed before an earlier call on another shard.
type earlyReply struct {
	used  bool
	seq   uint64 // the number of the call
	slot  int    // its hash slot
	reply resp.Reply
}

// earlyReplies holds a client's out-of-order replies in a ring indexed by sequence number. A client that pipelines
// over two shards can have tens of thousands of them within a few event loop iterations. All belong to unfinished
// calls, and the ring is longer than the distance from the oldest such call, so they never collide.
type earlyReplies struct {
	ring  []earlyReply // its length is a power of two, or 0
	count int
}

// add stores a reply. finished is the sequence number of the oldest unfinished call.
func (x *earlyReplies) add(e earlyReply, finished uint64) {
	if e.seq-finished >= uint64(len(x.ring)) {
		x.grow(e.seq - finished)
	}
	e.used = true
	x.ring[x.index(e.seq)] = e
	x.count++
}

func (x *earlyReplies) index(number uint64) int { return int(number) & (len(x.ring) - 1) }

// grow enlarges the ring until its length exceeds distance.
func (x *earlyReplies) grow(distance uint64) {
	old := x.ring
	n := max(16, len(old))
	for uint64(n) <= distance {
		n *= 2
	}
	x.ring = make([]earlyReply, n)
	for _, e := range old {
		if e.used {
			x.ring[x.index(e.seq)] = e
		}
	}
}

// has reports whether the reply with the given sequence number is present.
func (x *earlyReplies) has(number uint64) bool {
	if x.count == 0 {
		return false
	}
	e := &x.ring[x.index(number)]
	return e.used && e.seq == number
}

// take removes and returns the reply with the given sequence number, if present.
func (x *earlyReplies) take(number uint64) (reply resp.Reply, ok bool) {
	if !x.has(number) {
		return reply, false
	}
	e := &x.ring[x.index(number)]
	reply = e.reply
	*e = earlyReply{}
	if x.count--; x.count == 0 {
		x.ring = nil
	}
	return reply, true
}

// hasLaterReply reports whether the ring holds the reply to a call on slot that was issued after the given one.
func (x *earlyReplies) hasLaterReply(number uint64, slot int) bool {
	for i := range x.ring {
		if e := &x.ring[i]; e.used && e.seq > number && e.slot == slot {
			return true
		}
	}
	return false
}
