package waiting

import (
	"errors"
	"slices"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// claim is a pop that is proposed on behalf of a waiter.
type claim struct {
	waiter       *Waiter
	queue        *queue
	keyInspected bool // the key's type was checked before the pop was proposed
	answer       *command.Answer
}

// foundNothing reports whether the pop found no element for the waiter. A type error counts as no element, except for a
// move from an inspected key: that key had the right type, so the error is taken to be about the destination.
func (c *claim) foundNothing() bool {
	return c.answer.Nothing || c.answer.WrongType && !(c.keyInspected && c.waiter.Wanted.Moves())
}

// maxClaimsPerEntry limits the number of pops in an entry that Serve proposes.
const maxClaimsPerEntry = 4096

// usualPopBytes is the size in the log of a pop that has a ticket and a short key.
const usualPopBytes = 96

// NewWaiters returns an empty set of waiters for a shard. SetGroup must be called before it is used.
func NewWaiters(keys *keyspace.Keyspace) *Waiters {
	r := &Waiters{keys: keys}
	r.proposal = raftfsm.Proposal{Done: r.proposalDone}
	return r
}

// SetGroup sets the Raft group to which pops are proposed. It must be called before the first Add.
func (r *Waiters) SetGroup(group Proposer) { r.group = group }

// Serve wakes the readers of all ready keys, and proposes one entry with pops for their other waiters. It does nothing
// if no key is ready, if such an entry is already in flight, or during a long entry. The applying goroutine calls Serve again
// after each entry. The caller must not hold any lock.
func (r *Waiters) Serve() {
	for r.anyReady.Load() && !r.keys.InLongEntry() && r.claimReady() {
		if r.admitClaims(); len(r.claims) > 0 {
			r.propose()
			return
		}
		r.endServing()
	}
}

// claimReady sets mu.serving, claims the waiters of all ready keys and wakes their readers. It returns false and does
// nothing if no key is ready or mu.serving is already set.
func (r *Waiters) claimReady() bool {
	r.mu.Lock()
	if r.mu.serving || len(r.mu.readyQueues) == 0 {
		r.mu.Unlock()
		return false
	}
	r.mu.serving = true
	list := r.mu.readyQueues
	r.mu.readyQueues = nil
	r.anyReady.Store(false)
	keys := make([]keyspace.Key, len(list))
	for i, q := range list {
		q.ready = false
		keys[i] = keyspace.Key{DB: q.db, Key: []byte(q.key)}
	}
	r.mu.Unlock()

	now := r.group.Now()
	var readers []*Waiter
	for i, q := range list {
		var h keyspace.Holding
		inMemory, err := r.keys.Holdings(keys[i:i+1], now, false, func(all []keyspace.Holding) { h = all[0] })
		switch {
		case err != nil: // the next command that needs the key reports the fatal error
		case inMemory:
			readers = r.claimWaiters(q, h, true, readers)
		case r.keys.InLongEntry():
			r.mu.Lock()
			r.markReadyLocked(q)
			r.mu.Unlock()
		default: // the key is cold: propose one pop, which also loads it into memory
			readers = r.claimWaiters(q, keyspace.Holding{Len: 1}, false, readers)
		}
	}
	r.startWatches()
	for _, w := range readers {
		w.Client.Ended(Ending{})
	}
	return true
}

// claimWaiters claims the oldest waiters of a key, as many as it has elements for. It removes the readers that must be
// woken from their queues, and returns readers with them appended. inspected is false if h is a guess because the key
// is cold.
func (r *Waiters) claimWaiters(q *queue, h keyspace.Holding, inspected bool, readers []*Waiter) []*Waiter {
	r.mu.Lock()
	defer r.mu.Unlock()
	held := false
	defer func() {
		if !held {
			q.links.confirmed = nil
		}
	}()
	if inspected && h.Kind == value.None && q.deletionWaiters == 0 { // the common case after a pop has emptied the key
		return readers
	}
	available := int64(h.Len)
	if h.Kind == value.None {
		available = 1 // one waiter can acquire a free lock
	}
	importing := r.keys.ImportsInto(q.db)
	var wokenGroups map[string]bool
	var next *queueNode
	for p := q.first; p != nil; p = next {
		next = p.next
		w := p.waiter
		switch {
		case inspected && !w.Wanted.Met(h.Kind) && !(w.Reads && (h.Kind == value.None || w.Group != "")): // group readers must learn that their group was deleted with its stream
		case w.claimed:
			if p.recheck = true; w.speculative {
				return readers
			}
		case w.Reads && wokenGroups[w.Group] && h.Kind == value.Stream:
		case w.Group != "" && w.hasHungUp():
		case w.Group != "" && r.checkLinkLocked(q, w) == mux.Silent: // otherwise the reader awaits the probe itself
		case w.Reads:
			if w.claimed = true; w.Group != "" {
				if wokenGroups == nil {
					wokenGroups = map[string]bool{}
				}
				wokenGroups[w.Group] = true
			}
			r.removeLocked(w)
			readers = append(readers, w)
		case importing: // during an import, elements are popped at the import's source
			r.importSkipped[q.db].Store(true)
		case available <= 0:
			return readers
		case len(r.claims) == maxClaimsPerEntry:
			r.markReadyLocked(q)
			return readers
		case w.hasHungUp():
		case inspected && available < w.Wanted.Least: // there may be enough for the next waiter
		default:
			switch state := r.checkLinkLocked(q, w); {
			case state == mux.Silent:
			case state == mux.Unknown, held && !w.satisfiedOnAdd: // its elements are reserved
				held = true
				available -= w.Wanted.Most
			default:
				w.claimed, w.speculative, p.recheck = true, false, true
				r.claims = append(r.claims, claim{waiter: w, queue: q, keyInspected: inspected})
				available -= w.Wanted.Most
			}
		}
	}
	return readers
}

// admitClaims drops the claims whose clients may not write now, and makes those clients run their commands again. If they kept
// waiting, they could time out although their keys have elements.
func (r *Waiters) admitClaims() {
	r.claims = slices.DeleteFunc(r.claims, func(c claim) bool {
		if c.waiter.Client.AdmitPop() {
			return false
		}
		r.releaseClaim(&c, Ending{Moved: true}, true)
		return true
	})
}

// propose proposes the pops of all claims as one log entry.
func (r *Waiters) propose() {
	b := &engine.Batch{Replies: r} // not reused: Raft may still read an entry after its proposal has completed
	b.Grow(len(r.claims) * usualPopBytes)
	b.GrowCalls(len(r.claims))
	for i := range r.claims {
		c := &r.claims[i]
		desc, args := c.waiter.Wanted.Pop([]byte(c.queue.key))
		b.AddWrite(desc, c.waiter.DB, args)
		c.waiter.Client.TagPop(b)
	}
	r.proposal.Batch = b
	r.group.Propose(&r.proposal)
}

// Begin implements engine.Replies.
func (r *Waiters) Begin(i int) reply.Writer {
	return r.claims[i].beginReply()
}

// beginReply returns a writer that converts the pop's reply into the reply of the blocking command.
func (c *claim) beginReply() reply.Writer {
	c.answer = c.waiter.Wanted.Answer([]byte(c.queue.key), c.waiter.Client.Reply())
	return c.answer
}

// End implements engine.Replies.
func (r *Waiters) End(i int) { r.claims[i].waiter.Client.EndReply() }

// proposalDone is called when Serve's entry has been applied or has failed. It resolves all claims.
func (r *Waiters) proposalDone(p *raftfsm.Proposal, err error) {
	for i := range r.claims {
		r.claims[i].waiter.Client.ReleasePop()
		_, refused := p.Batch.Refused(i)
		r.resolveClaim(&r.claims[i], refused, err)
	}
	r.endServing()
}

// resolveClaim determines the result of a claim from its pop's reply, and releases the claim. err is the entry's error,
// and refused indicates that the shard did not own the key's slot.
func (r *Waiters) resolveClaim(c *claim, refused bool, err error) {
	result, markReady := Ending{}, false
	switch {
	case errors.Is(err, raftfsm.ErrNotLeader), errors.Is(err, raftfsm.ErrBusy): // the entry was definitely not applied
		markReady = true
	case err != nil:
		result.Err, markReady = err, true
	default:
		result.Moved = refused
		result.Taken = !result.Moved && !c.foundNothing() && !(c.answer.WrongType && r.keyTypeChanged(c))
		markReady = !result.Moved && (c.answer.WrongType || !result.Taken && !c.keyInspected) // another waiter may get the element that this one could not
	}
	r.releaseClaim(c, result, markReady)
}

// keyTypeChanged reports whether the claim's key now has a different type than the waiter wants. If so, the pop's type
// error is about that key, not about a move's destination.
func (r *Waiters) keyTypeChanged(c *claim) (changed bool) {
	key := keyspace.Key{DB: c.queue.db, Key: []byte(c.queue.key)}
	_, err := r.keys.Holdings([]keyspace.Key{key}, r.group.Now(), false, func(h []keyspace.Holding) {
		changed = h[0].Kind != value.None && h[0].Kind != c.waiter.Wanted.Kind // a missing key was emptied by the same entry
	})
	return changed && err == nil
}

// releaseClaim ends a claim. If result is not the zero value or Leave was called, it removes the waiter and notifies
// its client. Otherwise the waiter keeps waiting. If markReady is set, the key is examined again for its remaining
// waiters.
func (r *Waiters) releaseClaim(c *claim, result Ending, markReady bool) {
	w := c.waiter
	r.mu.Lock()
	ended := w.leaveRequested || result != Ending{}
	if !ended || w.speculative { // keys that were skipped because of this claim need another check
		for i := range w.queueNodes {
			if p := &w.queueNodes[i]; p.recheck {
				p.recheck = false
				r.markReadyLocked(p.queue)
			}
		}
	}
	if ended {
		r.removeLocked(w) // it stays claimed, so that a timeout cannot discard the reply before the client is notified
	} else {
		w.claimed = false
	}
	if markReady && c.queue.first != nil {
		r.markReadyLocked(c.queue)
	}
	r.mu.Unlock()
	if ended {
		w.Client.Ended(result)
	}
}

// endServing clears the claims, and allows Serve to propose the next entry.
func (r *Waiters) endServing() {
	clear(r.claims)
	r.claims = r.claims[:0]
	r.mu.Lock()
	r.mu.serving = false
	r.mu.Unlock()
}
