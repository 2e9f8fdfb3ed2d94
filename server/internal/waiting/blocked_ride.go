package waiting

import (
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// Ride is a claim whose pop is in the same log entry as the write that adds the element. The pop directly follows the
// write, so no other command can intervene, and one sync covers both. If the write turns out to add no element, the
// client keeps waiting. Clients that a Ride does not serve are served by Serve.
type Ride struct {
	claim
	waiters *Waiters
}

// Limits on the work that Feed does for one write while holding the lock.
const (
	maxSkippedWaiters = 64  // waiters that are examined but not claimed
	maxRidesPerWrite  = 256 // waiters that are claimed
)

// Feed claims the oldest waiters of a key to which a write may add elements. For each of them it calls add, which must
// append the pop to the write's entry, or return false if the entry is full. The caller must later call Settle on each
// Ride that it added.
func (r *Waiters) Feed(f command.Feeding, add func(ride *Ride, desc *command.Command, args [][]byte) bool) {
	if r.keys.ImportsInto(f.DB) {
		r.importSkipped[f.DB].Store(true)
		return
	}
	defer r.startWatches() // the probes travel while the write is committed
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.mu.queues[f.DB][string(f.Key)]
	if q == nil {
		return
	}
	skipped, rides := 0, 0
	for p := q.first; p != nil && f.Most > 0 && skipped < maxSkippedWaiters && rides < maxRidesPerWrite; p = p.next {
		w := p.waiter
		if w.claimed && !w.speculative || w.Reads || f.Kind != value.None && w.Wanted.Kind != f.Kind {
			skipped++
			continue
		}
		if w.claimed { // speculatively, by an earlier write; if that adds nothing, Serve gives this element to the waiter
			return
		}
		if w.hasHungUp() || w.Wanted.Least > 1 { // the number of elements is known only after the write is applied
			skipped++
			continue
		}
		switch r.checkLinkLocked(q, w) {
		case mux.Unknown:
			r.probeFromLocked(p, f.Most)
			return
		case mux.Silent:
			skipped++
			continue
		}
		desc, args := w.Wanted.Pop([]byte(q.key))
		if !add(&Ride{claim{waiter: w, queue: q}, r}, desc, args) {
			return
		}
		w.claimed, w.speculative, p.recheck = true, f.Guess, true
		f.Most -= w.Wanted.Most
		rides++
	}
}

// Feeds describes the elements that the pop adds to another key, as for BLMOVE. ok is false if it adds none.
func (x *Ride) Feeds() (f command.Feeding, ok bool) {
	f, ok = x.waiter.Wanted.Feeds(x.waiter.DB)
	f.Guess = true // its client may leave before the entry is proposed
	return f, ok
}

// Tag lets the client describe the pop, which is the last write of b.
func (x *Ride) Tag(b *engine.Batch) { x.waiter.Client.TagPop(b) }

// Reply returns the writer for the pop's reply. It is called by the applying goroutine.
func (x *Ride) Reply() reply.Writer { return x.beginReply() }

// Settle resolves the claim with the outcome of its entry. err is the entry's error, and refused indicates that the
// shard did not own the key's slot. It does not block.
func (x *Ride) Settle(refused bool, err error) {
	if errors.Is(err, raftfsm.ErrNoRoom) || errors.Is(err, raftfsm.ErrTooLarge) { // these concern only the writing client; the waiter keeps waiting
		err = raftfsm.ErrNotLeader
	}
	x.waiters.resolveClaim(&x.claim, refused, err)
}

// Leaves reports whether the client has disconnected or timed out since it was claimed, or its node has become quiet. If
// so, it settles the Ride, and the caller must remove the pop from the entry.
func (x *Ride) Leaves() bool {
	x.waiters.mu.Lock()
	leaves := x.waiter.leaveRequested || x.waiter.hasHungUp() || x.waiter.Client.Link().State() != mux.Responsive
	x.waiters.mu.Unlock()
	if leaves {
		x.Settle(false, raftfsm.ErrNotLeader)
	}
	return leaves
}
