package session

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/node"
)

// A PUBLISH behind unfinished calls is a call too, and waits in its session's outbox. So does a transaction that only publishes.
// Its messages leave once the earlier calls have been executed, even if their replies are not built yet. Usually Apply gets there
// first, so that the messages have their position among the logged ones. The loop covers calls that fail or run on other nodes.

// heldPublish is a call in an outbox.
type heldPublish struct {
	call
	args  [][]byte
	bytes int // its share of replies.Order.Bytes
	sent  publication
}

// outbox orders the unlogged messages of a session. Its methods are safe for concurrent use.
type outbox struct {
	executed   atomic.Uint64 // the session's calls before this one have been executed, or have failed for good
	hasWaiting atomic.Bool
	mu         struct {
		lock.Mutex[outboxLock]
		waiting []*heldPublish // not published yet, in order
	}
}

func (o *outbox) add(p *heldPublish) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.waiting = append(o.mu.waiting, p)
	o.hasWaiting.Store(true)
}

// noteExecuted records that one call has been executed. That has no effect if it has overtaken another.
func (o *outbox) noteExecuted(seq uint64) {
	if o.executed.CompareAndSwap(seq, seq+1) {
		o.publishDue()
	}
}

// advanceTo records that no message waits for the calls before seq any longer.
func (o *outbox) advanceTo(seq uint64) {
	o.raiseExecuted(seq)
	o.publishDue()
}

func (o *outbox) raiseExecuted(seq uint64) {
	for {
		old := o.executed.Load()
		if old >= seq || o.executed.CompareAndSwap(old, seq) {
			return
		}
	}
}

// publishDue publishes the messages whose earlier calls have been executed.
func (o *outbox) publishDue() {
	if !o.hasWaiting.Load() {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.mu.waiting) > 0 && o.mu.waiting[0].seq <= o.executed.Load() {
		p := o.mu.waiting[0]
		if p.exec != nil {
			p.exec.publishMessages(p.messageID)
		} else {
			p.sent = p.session.host.publish(p.messageID, p.entry, p.args)
		}
		o.raiseExecuted(p.seq + 1)
		o.removeFirstLocked()
	}
}

func (o *outbox) removeFirstLocked() {
	o.mu.waiting[0] = nil
	o.mu.waiting = o.mu.waiting[1:]
	o.hasWaiting.Store(len(o.mu.waiting) > 0)
}

// withdraw removes p if it is the oldest call that has not been published, and reports whether it did.
func (o *outbox) withdraw(p *heldPublish) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.mu.waiting) == 0 || o.mu.waiting[0] != p {
		return false
	}
	o.removeFirstLocked()
	return true
}

// holdPublish adds a request to the outbox.
func (s *session) holdPublish(r *request) step {
	r.keepArgs()
	p := &heldPublish{call: *s.issue(r), args: r.args, bytes: heldSize(r.args)}
	if r.exec != nil {
		p.bytes += r.exec.queued.Bytes()
	}
	s.heldPublishes = append(s.heldPublishes, p)
	s.replies.Reserve(p.bytes)
	s.outbox.add(p)
	s.advanceOutbox()
	return inFlight
}

// advanceOutbox publishes the held messages whose turn has come, and finishes their calls. It must follow each call that is
// answered or captured. Reentrant calls do nothing.
func (s *session) advanceOutbox() {
	if s.advancingOutbox {
		return
	}
	s.advancingOutbox = true
	for {
		// After a refusal, an answered call may yet run on another leader, and the messages must follow it there.
		if !s.origin.IsRefused() {
			s.outbox.advanceTo(s.firstUnexecuted())
		}
		if len(s.heldPublishes) == 0 || s.heldPublishes[0].seq > s.replies.Finished() {
			break
		}
		s.finishHeldPublish()
	}
	s.advancingOutbox = false
}

// firstUnexecuted returns the sequence number of the oldest call that is not known to have been executed.
func (s *session) firstUnexecuted() uint64 {
	seq := max(s.replies.Finished(), s.outbox.executed.Load())
	for s.replies.HasRun(seq) {
		seq++
	}
	return seq
}

// finishHeldPublish finishes the session's oldest call, which is in heldPublishes. If it has not been published, it returns to the
// forwarding node.
func (s *session) finishHeldPublish() {
	p := s.heldPublishes[0]
	s.heldPublishes[0] = nil
	s.heldPublishes = s.heldPublishes[1:]
	s.replies.Release(p.bytes)
	if s.outbox.withdraw(p) {
		s.finishUnapplied(p.call, s.origin.MovedReply())
	} else {
		reply := redcon.AppendInt(nil, int64(p.sent.receivers)) // a transaction replaces the reply
		s.finish(&p.call, &outcome{result: result{took: p.sent.took}, reply: encoded(reply), args: p.args})
	}
	if s.ignoresReplies() {
		s.replies.DropAll()
	}
	s.deliverPublished() // the client may be a subscriber itself
}

// refuseHeldPublishes adds the unpublished calls of the outbox to the refused ones, which are about to be forwarded. If they stayed
// here, the next leader would publish the messages of later transactions before theirs. In a spread database, no such transaction is
// in flight, and the messages keep waiting for all shards.
func (s *session) refuseHeldPublishes(rt *node.Routing) {
	s.heldPublishes = slices.DeleteFunc(s.heldPublishes, func(p *heldPublish) bool {
		if !rt.IsWhole(p.db) || !s.outbox.withdraw(p) {
			return false
		}
		s.replies.Release(p.bytes)
		s.refusedCalls = append(s.refusedCalls, &refusedCall{call: p.call, args: s.host.Table.withOriginalName(p.entry, p.args)})
		return true
	})
	slices.SortFunc(s.refusedCalls, func(a, b *refusedCall) int { return cmp.Compare(a.seq, b.seq) })
}
