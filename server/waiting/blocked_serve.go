package waiting

import (
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/raftfsm"
)

// claim is a call of an entry, which takes something for a waiter.
type claim struct {
	waiter *Waiter
	queue  *queue
	known  bool // the key was looked at
	answer *command.Answer
}

// foundNothing returns whether the call has found nothing for the waiter. If the key was read before, it held the right type, so a type error can
// only be about a move's destination.
func (c *claim) foundNothing() bool {
	return c.answer.Nothing || c.answer.WrongType && !(c.known && c.waiter.Wanted.Moves())
}

// mostClaims bounds the claims of an entry.
const mostClaims = 4096

// NewWaiters returns the waiters of a shard. It serves none before SetGroup.
func NewWaiters(keys *keyspace.Keyspace) *Waiters {
	r := &Waiters{keys: keys}
	r.proposal = raftfsm.Proposal{Done: r.settle}
	return r
}

// SetGroup sets the group that orders the shard's entries, before any client waits.
func (r *Waiters) SetGroup(group Proposer) { r.group = group }

// Serve proposes an entry that takes available elements for their waiters. It does nothing if there is nothing, or if such an entry is
// under way: then the goroutine that applies calls it again. The caller holds no lock.
func (r *Waiters) Serve() {
	for r.anyReady.Load() && r.begin() {
		if len(r.claims) > 0 {
			r.propose()
			return
		}
		r.finish()
	}
}

// begin takes the keys that are ready, and claims their waiters. It returns false if there is none, or if another goroutine is in
// Serve.
func (r *Waiters) begin() bool {
	r.mu.Lock()
	if r.mu.serving || len(r.mu.ready) == 0 {
		r.mu.Unlock()
		return false
	}
	r.mu.serving = true
	list := r.mu.ready
	r.mu.ready = nil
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
		known, err := r.keys.Holdings(keys[i:i+1], now, false, func(all []keyspace.Holding) { h = all[0] })
		switch {
		case err != nil: // the next command that needs the key ends the process
		case known:
			readers = r.choose(q, h, true, readers)
		default: // it is cold: the first command finds out, and after that it is in memory
			readers = r.choose(q, keyspace.Holding{Len: 1}, false, readers)
		}
	}
	for _, w := range readers {
		w.Client.Ended(Ending{})
	}
	return true
}

// choose claims the first waiters of a key, as many as it has elements for. Those that take nothing stop waiting, and are added to
// readers.
func (r *Waiters) choose(q *queue, h keyspace.Holding, known bool, readers []*Waiter) []*Waiter {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known && h.Kind == value.None && q.seeDeletion == 0 { // so it is after each pop that has emptied the key
		return readers
	}
	left := int64(h.Len)
	if h.Kind == value.None {
		left = 1 // it waits for the key to be deleted
	}
	imports := r.keys.Importing()
	var notified map[string]bool // groups
	var next *place
	for p := q.first; p != nil; p = next {
		next = p.behind
		w := p.waiter
		switch {
		case known && !w.Wanted.Met(h.Kind) && !(w.Reads && (h.Kind == value.None || w.Group != "")): // a group goes with its stream, which its readers want to know
		case w.claimed:
			if p.checked = true; w.speculative {
				return readers
			}
		case w.Reads && notified[w.Group] && h.Kind == value.Stream:
		case w.Group != "" && w.hasHungUp():
		case w.Reads:
			if w.claimed = true; w.Group != "" {
				if notified == nil {
					notified = map[string]bool{}
				}
				notified[w.Group] = true
			}
			r.removeLocked(w)
			readers = append(readers, w)
		case imports: // elements of an imported key are taken at its source
			r.importSkipped.Store(true)
		case left <= 0:
			return readers
		case len(r.claims) == mostClaims:
			r.readyLocked(q)
			return readers
		case w.hasHungUp():
		case known && left < w.Wanted.Least: // there may be enough for the next waiter
		default:
			w.claimed, w.speculative, p.checked = true, false, true
			r.claims = append(r.claims, claim{waiter: w, queue: q, known: known})
			left -= w.Wanted.Most
		}
	}
	return readers
}

// propose hands the claims to the group, as one entry.
func (r *Waiters) propose() {
	b := &engine.Batch{Replies: r} // Raft may go on reading an entry after its proposal has ended
	for i := range r.claims {
		c := &r.claims[i]
		row, args := c.waiter.Wanted.Pop([]byte(c.queue.key))
		b.AddWrite(row, c.waiter.DB, args)
	}
	r.proposal.Batch = b
	r.group.Propose(&r.proposal)
}

// Begin implements engine.Replies.
func (r *Waiters) Begin(i int) reply.Writer {
	return r.claims[i].begin()
}

func (c *claim) begin() reply.Writer {
	c.answer = c.waiter.Wanted.Answer([]byte(c.queue.key), c.waiter.Client.Reply())
	return c.answer
}

// End implements engine.Replies. It calls the client's method EndReply, if it has one.
func (r *Waiters) End(i int) {
	if c, ok := r.claims[i].waiter.Client.(interface{ EndReply() }); ok {
		c.EndReply()
	}
}

// settle is the proposal's Done.
func (r *Waiters) settle(p *raftfsm.Proposal, err error) {
	for i := range r.claims {
		_, refused := p.Batch.Refused(i)
		r.settleClaim(&r.claims[i], refused, err)
	}
	r.finish()
}

// settleClaim ends a claim: err is its entry's, and refused says that the shard did not own the key's slot.
func (r *Waiters) settleClaim(c *claim, refused bool, err error) {
	how, again := Ending{}, false
	switch {
	case errors.Is(err, raftfsm.ErrNotLeader), errors.Is(err, raftfsm.ErrBusy): // it certainly was not applied
		again = true
	case err != nil:
		how.Err, again = err, true
	default:
		how.Moved = refused
		how.Taken = !how.Moved && !c.foundNothing() && !(c.answer.WrongType && r.changed(c))
		again = !how.Moved && (c.answer.WrongType || !how.Taken && !c.known) // what a waiter could not take is another's
	}
	r.release(c, how, again)
}

// changed returns whether a claim's key now holds another type than the waiter wants. Then a type error is about that key.
func (r *Waiters) changed(c *claim) (changed bool) {
	key := keyspace.Key{DB: c.queue.db, Key: []byte(c.queue.key)}
	_, err := r.keys.Holdings([]keyspace.Key{key}, r.group.Now(), false, func(h []keyspace.Holding) {
		changed = h[0].Kind != value.None && h[0].Kind != c.waiter.Wanted.Kind // one that is gone was emptied by the same entry
	})
	return changed && err == nil
}

// release ends a claim, and the waiter's wait if something has come of it. With again its key is still to be looked at, for others.
func (r *Waiters) release(c *claim, how Ending, again bool) {
	w := c.waiter
	r.mu.Lock()
	ended := w.leaving || how != Ending{}
	if !ended || w.speculative { // then others have waited for what becomes of the claim
		for i := range w.places {
			if p := &w.places[i]; p.checked {
				p.checked = false
				r.readyLocked(p.queue)
			}
		}
	}
	if ended {
		r.removeLocked(w) // and it stays claimed: what it has must not be lost if its time comes before its client knows
	} else {
		w.claimed = false
	}
	if again && c.queue.first != nil {
		r.readyLocked(c.queue)
	}
	r.mu.Unlock()
	if ended {
		w.Client.Ended(how)
	}
}

// finish says that no entry is under way any more.
func (r *Waiters) finish() {
	clear(r.claims)
	r.claims = r.claims[:0]
	r.mu.Lock()
	r.mu.serving = false
	r.mu.Unlock()
}
