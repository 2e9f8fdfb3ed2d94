package raftfsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/internal/lock"
)

// The log settles the outcome of a batch that is bound to a term (Proposal.Term), because the batch can take effect only in
// that term:
//
//   - A replica can lose and regain its leadership between Propose and Raft's append. The log store therefore compares the
//     bound term with the entry's own, and stores an entry without commands if they differ.
//   - If Raft drops the batch with the leadership, the proposal becomes an orphan. It completes when this replica applies its
//     entry as a follower, and fails with ErrNotLeader when it applies an entry of a later term first.
//
// A traced call (internal/calltag) is also withdrawn from its batch once the end of its ledger has been proposed.

const (
	// orphanTimeout is how long an orphan waits for the log before it fails with ErrIndeterminate.
	orphanTimeout = 5 * time.Second
	// maxEndedLedgers limits the ledgers that can end in one term. Further ends are refused.
	maxEndedLedgers = 1 << 16

	// termMarkSize is the size of the Extensions that carry the bound term from submitToRaft to the log store. They are never
	// stored, so no peer sends them.
	termMarkSize = 8
)

var errOrphaned = fmt.Errorf("%w: this replica has lost the leadership, and has not learned the outcome from the next leader", ErrIndeterminate)

// raftLog returns the batch in the form in which Raft gets it.
func (s sealedBatch) raftLog() raft.Log {
	if s.term == 0 {
		return raft.Log{Data: s.entry}
	}
	return raft.Log{Data: s.entry, Extensions: binary.LittleEndian.AppendUint64(nil, s.term)}
}

// enforceBoundTerms removes the marks of raftLog from entries that are about to be stored, and empties the entries that have
// got another term. Raft passes the same values to the FSM.
func enforceBoundTerms(logs []*raft.Log) {
	for _, l := range logs {
		if len(l.Extensions) == termMarkSize {
			l.Data, l.Extensions = entryInTerm(l.Data, binary.LittleEndian.Uint64(l.Extensions), l.Term), nil
		}
	}
}

// entryInTerm returns the data to store in a term for an entry that is bound to the given one, which may be 0.
func entryInTerm(entry []byte, bound, term uint64) []byte {
	if bound == 0 || bound == term {
		return entry
	}
	h, _, _ := engine.DecodeHeader(entry) // this replica has encoded it
	return new(engine.Batch).Seal(h)
}

// endedLedgers holds the ledgers whose end this replica has proposed in its latest term as the leader.
type endedLedgers struct {
	any atomic.Bool
	mu  struct {
		lock.Leaf
		term uint64
		ids  map[uint64]bool
	}
}

// add records the end of a ledger, and reports whether there was room.
func (e *endedLedgers) add(id, term uint64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.term != term { // the calls of earlier terms are stale anyway
		e.mu.term, e.mu.ids = term, map[uint64]bool{}
	}
	if len(e.mu.ids) < maxEndedLedgers {
		e.mu.ids[id] = true
		e.any.Store(true)
	}
	return e.mu.ids[id]
}

func (e *endedLedgers) has(id uint64) bool {
	if !e.any.Load() {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.mu.ids[id]
}

// AcceptsLedger reports whether a ledger's calls, which were sent for the given term, may still be logged.
func (g *Group) AcceptsLedger(id, term uint64) bool {
	return term == g.Term() && !g.inFlight.endedLedgers.has(id)
}

// bindToTerm checks a proposal's term, withdraws its stale calls, and records the end of a ledger that it logs.
// The caller holds proposeMu, so no call of a ledger follows its end in the log.
func (g *Group) bindToTerm(p *Proposal) error {
	x := p.Batch.Extension()
	if p.Term == 0 && x.IsEmpty() {
		return nil
	}
	term, ended := g.Term(), &g.inFlight.endedLedgers
	switch {
	case p.Term != 0 && p.Term != term:
		return ErrNotLeader
	case x.EndedLedger != 0 && !ended.add(x.EndedLedger, term):
		return ErrBusy
	}
	p.Term = term
	p.Batch.Withdraw(func(t *calltag.Tag) bool {
		return t.Ledger != 0 && (t.Term != term || ended.has(t.Ledger))
	})
	return nil
}

// orphan keeps a proposal registered whose future has failed with err, if the log can settle it. It reports whether it did.
func (f *inFlight) orphan(number uint64, err error, now time.Duration) bool {
	if !errors.Is(err, raft.ErrLeadershipLost) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	h := f.mu.byNumber[number]
	if h.proposal == nil || h.term == 0 {
		return false
	}
	h.orphaned, h.proposedAt = true, now
	f.mu.byNumber[number] = h
	return true
}

// unbindLocked ends the settlement of all registered proposals, because the replica may skip their entries.
func (f *inFlight) unbindLocked() {
	for number, h := range f.mu.byNumber {
		h.term = 0
		f.mu.byNumber[number] = h
	}
}

// takeOrphans unregisters the orphans that the applied entries have settled, and those that cannot wait any longer.
func (f *inFlight) takeOrphans(now time.Duration) (settled, unknown []pendingProposal) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for number, h := range f.mu.byNumber {
		switch {
		case !h.orphaned:
			continue
		case h.term != 0 && h.term < f.appliedTerm.Load():
			settled = append(settled, h)
		case h.term == 0 || h.proposal == nil || now-h.proposedAt > orphanTimeout:
			unknown = append(unknown, h)
		default:
			continue
		}
		delete(f.mu.byNumber, number)
	}
	f.signalIfEmptyLocked()
	return settled, unknown
}

// noteAppliedTerm records the term of an applied entry, and wakes the reaper if that may settle orphans.
func (f *inFlight) noteAppliedTerm(term uint64) {
	if term > f.appliedTerm.Load() {
		f.appliedTerm.Store(term)
		wakeUp(f.wakeReaper)
	}
}

// reapOrphans fails the orphans that will not be applied, or cannot wait any longer.
func (g *Group) reapOrphans(now time.Duration) {
	fail := func(orphans []pendingProposal, err error) {
		for _, h := range orphans {
			g.batchFinished(h.footprint)
			if h.proposal != nil {
				h.proposal.complete(err)
			}
		}
	}
	settled, unknown := g.inFlight.takeOrphans(now)
	fail(settled, ErrNotLeader)
	fail(unknown, errOrphaned)
}

// runningTime converts a time of slewedClock to one that stands still while the process does not run. A leader that resumes
// after a freeze then gives the log a chance to settle its proposals.
func (g *Group) runningTime(since time.Duration) time.Duration {
	return since - g.opts.Patience.Paused()
}
