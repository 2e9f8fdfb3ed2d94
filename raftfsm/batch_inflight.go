package raftfsm

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/lock"
)

// inFlight is the registry of pending proposals, keyed by proposal number. It holds every proposal that is neither
// applied nor failed, including those that timed out but may still be in Raft's queue. It is locked three times per
// batch, never per command.
type inFlight struct {
	// maximum number of registered proposals
	limit int

	// See batch_term.go.
	appliedTerm  atomic.Uint64 // of the latest applied entry
	endedLedgers endedLedgers
	wakeReaper   chan struct{} // Group.wakeReaper

	mu struct {
		lock.Leaf
		lastNumber      uint64 // number of the most recent proposal
		byNumber        map[uint64]pendingProposal
		barriers        int // barriers and configuration changes in flight
		refused         []refusal
		closed          bool
		paused          bool      // Raft is being restarted, for example to install a snapshot
		idle            broadcast // nothing is in flight
		refusalsStopped bool      // refused proposals are no longer collected
	}
}

// pendingProposal is the registry's record of a proposal.
type pendingProposal struct {
	proposal   *Proposal        // nil once expire has returned it
	footprint  engine.Footprint // as added to the keyFilter
	future     raft.ApplyFuture // nil until raft.Apply has returned
	proposedAt time.Duration    // in Group.runningTime; for an orphan, when it became one
	term       uint64           // Proposal.Term, while the log can settle the outcome; otherwise 0
	orphaned   bool             // Raft has dropped it with the leadership
	watched    bool             // the future was sent to awaitFutures
}

// refusal is a proposal that was rejected before it reached Raft, with the error to report.
type refusal struct {
	proposal *Proposal
	err      error
}

// watchedFuture is the Raft future of a slow proposal. Its result determines the error that the proposer receives.
type watchedFuture struct {
	number uint64
	future raft.ApplyFuture
}

func newInFlight(limit int) *inFlight {
	f := &inFlight{limit: limit, wakeReaper: make(chan struct{}, 1)}
	f.mu.byNumber = make(map[uint64]pendingProposal, limit)
	return f
}

// add registers a proposal and returns its number, which is never 0. It fails if the registry is closed, paused or
// full.
func (f *inFlight) add(p *Proposal, footprint engine.Footprint, proposedAt time.Duration) (number uint64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.closed {
		return 0, ErrClosed
	}
	if f.mu.paused {
		return 0, ErrNotLeader
	}
	if len(f.mu.byNumber) >= f.limit {
		return 0, ErrBusy
	}
	f.mu.lastNumber++
	f.mu.byNumber[f.mu.lastNumber] = pendingProposal{proposal: p, footprint: footprint, proposedAt: proposedAt, term: p.Term}
	return f.mu.lastNumber, nil
}

// refuse queues a proposal for the reaper to fail with err. After the final takeRefused it returns false, and the caller must
// complete the proposal.
func (f *inFlight) refuse(p *Proposal, err error) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.refusalsStopped {
		return false
	}
	f.mu.refused = append(f.mu.refused, refusal{p, err})
	return true
}

// takeRefused removes and returns the refused proposals. If isFinal is set, later calls of refuse fail.
func (f *inFlight) takeRefused(isFinal bool) []refusal {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.mu.refused
	f.mu.refused, f.mu.refusalsStopped = nil, f.mu.refusalsStopped || isFinal
	return r
}

// setFuture records a proposal's future, if the proposal is still registered.
func (f *inFlight) setFuture(number uint64, future raft.ApplyFuture) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if h, ok := f.mu.byNumber[number]; ok {
		h.future = future
		f.mu.byNumber[number] = h
	}
}

// take unregisters a proposal; ok is false if the number is unknown. The caller must remove the footprint from the
// filter once the entry is applied or has failed, and must call Done unless the returned proposal is nil, which means
// that it has expired.
func (f *inFlight) take(number uint64) (_ *Proposal, footprint engine.Footprint, ok bool) {
	if number == 0 { // 0 is never assigned
		return nil, footprint, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	h, ok := f.mu.byNumber[number]
	if !ok {
		return nil, footprint, false
	}
	delete(f.mu.byNumber, number)
	f.signalIfEmptyLocked()
	return h.proposal, h.footprint, true
}

// expire returns the uncompleted proposals made before the given time; the caller must call Done on them. Their numbers
// stay registered, because Raft may still hold the entries.
func (f *inFlight) expire(before time.Duration) []*Proposal {
	f.mu.Lock()
	defer f.mu.Unlock()
	var expired []*Proposal
	for number, h := range f.mu.byNumber {
		if h.proposal != nil && h.proposedAt < before {
			expired = append(expired, h.proposal)
			h.proposal = nil
			f.mu.byNumber[number] = h
		}
	}
	return expired
}

// watchFutures sends the futures of proposals made before the given time to the channel, oldest first and each only
// once. It stops when the channel is full.
func (f *inFlight) watchFutures(before time.Duration, futures chan<- watchedFuture) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var stuck []watchedFuture
	for number, h := range f.mu.byNumber {
		if !h.watched && h.future != nil && h.proposedAt < before {
			stuck = append(stuck, watchedFuture{number, h.future})
		}
	}
	slices.SortFunc(stuck, func(a, b watchedFuture) int { return cmp.Compare(a.number, b.number) })
	for _, q := range stuck {
		select {
		case futures <- q:
			h := f.mu.byNumber[q.number]
			h.watched = true
			f.mu.byNumber[q.number] = h
		default:
			return
		}
	}
}

// beginBarrier counts a barrier or a configuration change as in flight until endBarrier. It returns false if the
// registry is closed or paused.
func (f *inFlight) beginBarrier() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.closed || f.mu.paused {
		return false
	}
	f.mu.barriers++
	return true
}

func (f *inFlight) endBarrier() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.barriers--
	f.signalIfEmptyLocked()
}

// close rejects all further proposals and barriers.
func (f *inFlight) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.closed = true
	f.unbindLocked()
}

// pause rejects new barriers and proposals, the latter with ErrNotLeader, until resume.
func (f *inFlight) pause() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.paused = true
	f.unbindLocked()
}

func (f *inFlight) resume() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.paused = false
}

// signalIfEmptyLocked wakes the caller of waitEmpty if nothing is in flight.
func (f *inFlight) signalIfEmptyLocked() {
	if len(f.mu.byNumber)+f.mu.barriers == 0 {
		f.mu.idle.notify()
	}
}

// waitEmpty waits, after close or pause, until nothing is in flight. It fails only if ctx ends while something still is.
func (f *inFlight) waitEmpty(ctx context.Context) error {
	for {
		f.mu.Lock()
		batches, barriers, idle := len(f.mu.byNumber), f.mu.barriers, f.mu.idle.next()
		f.mu.Unlock()
		switch {
		case batches+barriers == 0:
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("%d batches and %d barriers or configuration changes are in flight: %w", batches, barriers, context.Cause(ctx))
		}
		select {
		case <-idle:
		case <-ctx.Done():
		}
	}
}

// len returns the number of registered proposals, including expired ones that Raft may still hold.
func (f *inFlight) len() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.mu.byNumber)
}
