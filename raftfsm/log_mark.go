package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/lock"
)

// A restore point is a consistent cut through the logs of several groups: if it includes a write, it includes every
// write that was acknowledged before that one was sent. It is created in two phases:
//
//	Hold   on every group: new batches wait in the gate
//	Mark   on every group, once all are held: an empty marker entry goes ahead of the waiting batches, which then resume
//
// Between the phases no write enters any log. Every write acknowledged by then precedes its group's marker, and every
// write after a marker was still waiting then or was sent later. The entries up to the markers therefore form a
// consistent cut.
//
// A leader may be deposed without knowing it while a new leader accepts writes. Its marker then never commits, because
// it was proposed after the new leader's election. A marker is thus valid if it was proposed during the hold and its
// entry has the hold's term. Writes do not wait for the marker to commit: the hold ends as soon as the marker is
// proposed.
//
// A hold expires automatically, in case the node that requested it fails.

// MaxHold is the maximum duration of a hold.
const MaxHold = time.Second

var (
	// ErrHeld means that the group is already held for another restore point.
	ErrHeld = errors.New("another restore point is being created")
	// ErrHoldLost means that the hold ended or the leader changed before the marker entry was appended.
	ErrHoldLost = errors.New("the shard resumed writes before the restore point was recorded")
)

// Hold identifies a period during which a leader appends no writes to its log.
type Hold struct {
	Number uint64 `json:"number"` // unique within one Group; 0 means no hold
	Term   uint64 `json:"term"`   // the leader's term
}

// holdState is a group's most recent hold and the timer that ends it.
type holdState struct {
	lock.Mutex[holdsLock]
	last   Hold
	expiry *time.Timer
}

// Hold blocks writes until the result is passed to Mark or Release, or until d has passed. It fails unless CanRead is
// true and no other hold is active.
func (g *Group) Hold(d time.Duration) (Hold, error) {
	if d <= 0 || d > MaxHold {
		return Hold{}, fmt.Errorf("shard %d: writes cannot be held for %v", g.opts.Group, d)
	}
	term, ok := g.servingTerm()
	if !ok {
		return Hold{}, ErrNotLeader
	}
	g.holds.Lock()
	defer g.holds.Unlock()
	h := Hold{g.holds.last.Number + 1, term}
	if !g.gate.acquireHold(h.Number) {
		return Hold{}, ErrHeld
	}
	g.holds.last = h
	g.holds.expiry = time.AfterFunc(d, func() { g.Release(h) })
	return h, nil
}

// Release ends a hold. It does nothing if the hold has already ended.
func (g *Group) Release(h Hold) {
	if h.Number != 0 && g.gate.releaseHold(h.Number) {
		wakeUp(g.wakeReaper)
	}
}

// Mark appends the empty marker entry of a restore point, ends the hold, waits until the entry is applied, and returns
// its index and term. onApplied is called right after the entry is applied and before the next one; it must not block.
// A restore point for a single group may use the zero Hold. After an error the restore point is invalid, the hold has
// ended or will expire, and onApplied may still be called.
func (g *Group) Mark(ctx context.Context, h Hold, loop uint32, onApplied func()) (index, term uint64, err error) {
	applied := make(chan error, 1)
	p := &Proposal{Batch: &engine.Batch{}, Loop: loop, jumpQueue: h.Number != 0, Done: func(_ *Proposal, err error) {
		if err == nil {
			onApplied()
		}
		applied <- err
	}}
	if err := g.proposeMarker(p, h); err != nil {
		return 0, 0, err
	}
	select {
	case err = <-applied:
	case <-ctx.Done():
		return 0, 0, fmt.Errorf("%w: %w", ErrIndeterminate, context.Cause(ctx))
	}
	if err == nil && h.Number != 0 && p.term != h.Term {
		err = ErrHoldLost
	}
	return p.index, p.term, err
}

// proposeMarker proposes the marker entry and ends the hold, if there is one. It returns ErrHoldLost if the hold ended
// earlier.
func (g *Group) proposeMarker(p *Proposal, h Hold) error {
	if h.Number == 0 {
		g.Propose(p)
		return nil
	}
	g.holds.Lock()
	defer g.holds.Unlock()
	// once the timer is stopped, only Release can end the hold
	if g.holds.last != h || !g.holds.expiry.Stop() || !g.gate.isHeldBy(h.Number) {
		return ErrHoldLost
	}
	g.Propose(p)
	if !g.gate.releaseHold(h.Number) { // released concurrently, so later writes may precede the marker
		return ErrHoldLost
	}
	return nil
}
