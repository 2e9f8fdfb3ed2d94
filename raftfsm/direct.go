package raftfsm

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/verdict"
	"github.com/larder-db/larder/internal/lock"
)

// An entry of a group with one member is committed as soon as it is stored. Passing it through Raft's main goroutine and
// its FSM goroutine takes longer than storing and applying it. Such a group therefore commits its rounds directly: one
// goroutine, which may be the proposer's, appends the entries to the log and applies them.
//
// Raft is told afterwards. For each direct entry it is given a report: an empty command, to which it assigns the same
// index and term. The log store and the FSM ignore reports. Invariants:
//
//   - A session of direct commits begins when the last entry given to Raft reaches the FSM, and Raft has no later one.
//   - During a session Raft is given only reports. Barriers, configuration changes and checkpoints first end the session
//     with suspendDirect.
//   - A session ends when Raft has processed all reports. Until then new batches wait in the gate, and the session
//     counts as in flight.
//   - If a report fails because Raft has stepped down, Raft's last index is behind the log's. The log then rejects all
//     of Raft's entries, and Raft is restarted from the log.

const (
	// reportInterval is the number of direct entries that are reported together. Ending a session waits for at most
	// about this many reports.
	reportInterval = 512
	// directWorkers is the number of goroutines for rounds that no proposer commits. One stores a round while the other
	// applies the previous one.
	directWorkers = 2
)

// reportMark is the Extensions of a report. It is recognized by its address, so no peer can send one.
var reportMark = make([]byte, 1)

func isReport(l *raft.Log) bool { return len(l.Extensions) == 1 && &l.Extensions[0] == &reportMark[0] }

// directSession is a period in which the group commits rounds without Raft.
type directSession struct {
	group    *Group
	instance *instance
	term     uint64

	storeMu lock.Mutex[directStoreLock] // held while entries are appended

	lastIndex atomic.Uint64 // of the log
	offered   atomic.Bool   // the current round was offered to its proposer; the goroutine that clears this commits it
	commit    func()        // commitOffered; allocated once
	work      chan struct{} // makes a worker commit the current round
	wake      chan struct{} // makes run report entries, or end the session
	ended     chan struct{} // closed once rounds go through Raft again

	// These fields are guarded by gate.mu. The goroutine that commits round may read it without the lock.
	round  []sealedBatch // from its start until its turn to be applied; no other round starts in that time
	active int           // rounds that have started and are not applied yet, and callers that have yet to leave
	ending bool          // no further round starts
}

// beginDirect starts a session if the group is eligible. The FSM calls it for the last entry of each call of ApplyBatch,
// if this Group proposed that entry under the given number. The session lasts at least until that call returns, because its
// entries may need verdicts, which Raft could not be given while it has reports to process.
func (g *Group) beginDirect(i *instance, l *raft.Log, number uint64) {
	if !g.opts.DirectCommits || g.running.Load() != i || !g.ServesAlone() || i.pacer.isActive() {
		return
	}
	gate := &g.gate
	gate.mu.Lock()
	defer gate.mu.Unlock()
	if gate.mu.direct != nil || gate.mu.directSuspensions > 0 || gate.mu.lastSubmitted != number ||
		i.raft.LastIndex() != l.Index || !g.isOnlyMember() || !g.inFlight.beginBarrier() {
		return
	}
	d := &directSession{group: g, instance: i, term: l.Term, work: make(chan struct{}, 1), wake: make(chan struct{}, 1), ended: make(chan struct{})}
	d.commit, d.active = d.commitOffered, 1
	i.fsm.begunSession = d
	d.lastIndex.Store(l.Index)
	gate.mu.direct = d
	i.direct.Store(d)
	g.tasks.Go(func() { d.run(l.Index) })
}

// suspendDirect ends the current session, if any, and prevents new ones until resume is called. The returned channel is
// closed once Raft knows of all entries, or has failed to learn of them and is about to be restarted.
func (g *gate) suspendDirect() (ended <-chan struct{}, resume func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.directSuspensions++
	resume = func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.mu.directSuspensions--
	}
	d := g.mu.direct
	if d == nil {
		none := make(chan struct{})
		close(none)
		return none, resume
	}
	d.endLocked()
	return d.ended, resume
}

// withoutDirect calls f, which uses Raft's log or FSM, while no session is active.
func (g *Group) withoutDirect(f func() error) error {
	ended, resume := g.gate.suspendDirect()
	defer resume()
	<-ended
	return f()
}

// joinDirect returns the instance's session if it is applying entries, or nil. The session then lasts until leave is called.
func (g *gate) joinDirect(i *instance) *directSession {
	g.mu.Lock()
	defer g.mu.Unlock()
	d := g.mu.direct
	if d == nil || d.instance != i || d.active == 0 {
		return nil
	}
	d.active++
	return d
}

// leave undoes joinDirect.
func (d *directSession) leave() {
	gate := &d.group.gate
	gate.mu.Lock()
	defer gate.mu.Unlock()
	d.active--
	if d.ending {
		wakeUp(d.wake)
	}
}

// hasLostTerm reports whether the session has not ended although Raft has left its term.
func (d *directSession) hasLostTerm() bool {
	select {
	case <-d.ended:
		return false
	default:
		return d.instance.raft.State() != raft.Leader || d.instance.raft.CurrentTerm() != d.term
	}
}

// endLocked makes the session end once its active rounds are applied.
func (d *directSession) endLocked() {
	d.ending = true
	d.withdrawOfferLocked()
	wakeUp(d.wake)
}

// startRoundLocked takes over a round. If inline is not nil, it is given the function that commits the round. Otherwise
// a worker commits it.
func (d *directSession) startRoundLocked(round []sealedBatch, inline func(commit func())) {
	d.round = round
	d.active++
	if inline != nil {
		d.offered.Store(true)
		inline(d.commit)
		return
	}
	d.work <- struct{}{} // has room, because a worker has taken the previous round
}

// commitOffered commits the current round if it was offered to a proposer and no other goroutine has taken it.
func (d *directSession) commitOffered() {
	if d.offered.CompareAndSwap(true, false) {
		d.commitRound()
	}
}

// withdrawOfferLocked gives the current round to a worker if its proposer, which may be blocked, has not taken it yet.
func (d *directSession) withdrawOfferLocked() {
	if d.offered.CompareAndSwap(true, false) {
		d.work <- struct{}{}
	}
}

// commitRound stores and applies the current round. If Raft has left the term or the log rejects the entries,
// it returns the batches to the gate and ends the session, so that Raft deals with them.
func (d *directSession) commitRound() {
	gate, fsm := &d.group.gate, d.instance.fsm
	logs, err := d.storeRound()
	if err != nil {
		gate.mu.Lock()
		defer gate.mu.Unlock()
		gate.mu.queued, d.round = slices.Insert(gate.mu.queued, 0, d.round...), nil
		d.active--
		d.endLocked()
		return
	}

	fsm.mu.Lock() // before the next round starts, so that rounds are applied in order
	gate.mu.Lock()
	round := d.round
	d.round = nil
	gate.startRoundLocked(nil)
	gate.mu.Unlock()
	fsm.applyDirect(logs, round)
	fsm.mu.Unlock()

	first, last := logs[0].Index, logs[len(logs)-1].Index
	gate.mu.Lock()
	defer gate.mu.Unlock()
	d.active--
	if d.ending || (first-1)/reportInterval != last/reportInterval {
		wakeUp(d.wake)
	}
}

// storeRound appends the current round to the log and returns its entries.
func (d *directSession) storeRound() ([]*raft.Log, error) {
	g := d.group
	if term, leads := g.leadingTerm(); !leads || term != d.term {
		return nil, ErrNotLeader
	}
	d.storeMu.Lock()
	defer d.storeMu.Unlock()
	index, now := d.lastIndex.Load(), g.opts.Clock()
	logs := make([]*raft.Log, len(d.round))
	for n, s := range d.round {
		index++
		logs[n] = &raft.Log{Index: index, Term: d.term, Type: raft.LogCommand, Data: entryInTerm(s.entry, s.term, d.term), AppendedAt: now}
	}
	if err := d.instance.store.storeDirect(logs); err != nil {
		return nil, err
	}
	d.lastIndex.Store(index)
	return logs, nil
}

// storeVerdict appends a verdict to the log, behind the rounds that wait for its script.
func (d *directSession) storeVerdict(v verdict.Verdict) error {
	d.storeMu.Lock()
	defer d.storeMu.Unlock()
	store, l := d.instance.store, verdictEntry(v, d.lastIndex.Load()+1, d.term)
	if err := store.storeDirect([]*raft.Log{l}); err != nil {
		return err
	}
	err := d.group.opts.Sync() // the entry is in the log even if this fails
	d.lastIndex.Store(l.Index)
	store.verdicts.add(l)
	return err
}

// run reports the entries after the given index to Raft until the session ends. It then hands the gate back to Raft.
func (d *directSession) run(reported uint64) {
	g := d.group
	var workers sync.WaitGroup
	for range directWorkers {
		workers.Go(func() {
			for range d.work {
				d.commitRound()
			}
		})
	}
	var err error
	for drained := false; !drained; {
		<-d.wake
		g.gate.mu.Lock()
		d.ending = d.ending || err != nil
		drained = d.ending && d.active == 0
		g.gate.mu.Unlock()
		if last := d.lastIndex.Load(); err == nil {
			if err = d.report(reported, last); err != nil {
				wakeUp(d.wake)
			}
			reported = last
		}
	}
	close(d.work)
	workers.Wait()
	if err != nil {
		g.scheduleRestart(d.instance, "Raft stepped down before it knew of all entries; restarting it from the log")
	}

	g.gate.mu.Lock()
	g.gate.mu.direct = nil
	g.gate.startRoundLocked(nil)
	g.gate.mu.Unlock()
	close(d.ended)
	g.inFlight.endBarrier()
}

// report gives Raft a report for each entry after from, up to and including to, and waits until its FSM has seen them.
func (d *directSession) report(from, to uint64) error {
	if from == to {
		return nil
	}
	var last raft.ApplyFuture
	for range to - from {
		last = d.instance.raft.ApplyLog(raft.Log{Extensions: reportMark}, 0)
	}
	if err := d.group.awaitFuture(last); err != nil {
		return err
	}
	if last.Index() != to {
		return fmt.Errorf("the report of entry %d got index %d", to, last.Index())
	}
	return nil
}

// checkReports returns an error unless all logs are reports of entries of this session. d may be nil.
func (d *directSession) checkReports(logs []*raft.Log) error {
	for _, l := range logs {
		if d == nil || !isReport(l) || l.Term != d.term || l.Index > d.lastIndex.Load() {
			return fmt.Errorf("entry %d of term %d does not match the entries that were committed directly", l.Index, l.Term)
		}
	}
	return nil
}

// lastDirectIndex returns the log's last index as of the instance's latest session, or 0 if there was none. All entries
// up to it are committed.
func (i *instance) lastDirectIndex() uint64 {
	if d := i.direct.Load(); d != nil {
		return d.lastIndex.Load()
	}
	return 0
}
