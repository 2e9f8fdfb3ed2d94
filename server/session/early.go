package session

import "github.com/larder-db/larder/server/resp"

// early is the reply of a call that was answered before an earlier one, of another shard.
type early struct {
	used   bool
	number uint64 // of the call, as in pendingReply
	slot   int    // likewise
	reply  resp.Reply
}

// earlyReplies are a session's, each at the place of its number in a ring: of a client that pipelines over two shards there may
// be tens of thousands, and all of them come and go in a few turns. The numbers in the ring are less than its length apart,
// since all are of unfinished calls.
type earlyReplies struct {
	ring  []early // its length is a power of two, or 0
	count int
}

// add takes a reply; finished is the number of the oldest unfinished call.
func (x *earlyReplies) add(e early, finished uint64) {
	if e.number-finished >= uint64(len(x.ring)) {
		x.grow(e.number - finished)
	}
	e.used = true
	x.ring[x.at(e.number)] = e
	x.count++
}

func (x *earlyReplies) at(number uint64) int { return int(number) & (len(x.ring) - 1) }

// grow makes the ring longer than apart.
func (x *earlyReplies) grow(apart uint64) {
	old := x.ring
	n := max(16, len(old))
	for uint64(n) <= apart {
		n *= 2
	}
	x.ring = make([]early, n)
	for _, e := range old {
		if e.used {
			x.ring[x.at(e.number)] = e
		}
	}
}

// take takes the reply of a call out, if it is there.
func (x *earlyReplies) take(number uint64) (reply resp.Reply, ok bool) {
	if x.count == 0 {
		return reply, false
	}
	e := &x.ring[x.at(number)]
	if !e.used || e.number != number {
		return reply, false
	}
	reply = e.reply
	*e = early{}
	if x.count--; x.count == 0 {
		x.ring = nil
	}
	return reply, true
}

// overtakes returns whether a later call on the slot than the one of this number has been answered already.
func (x *earlyReplies) overtakes(number uint64, slot int) bool {
	for i := range x.ring {
		if e := &x.ring[i]; e.used && e.number > number && e.slot == slot {
			return true
		}
	}
	return false
}
