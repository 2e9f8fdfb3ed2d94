package raftfsm

import (
	"bytes"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// backlog tracks how far a follower is behind in applying committed entries, and limits how many of them Raft queues at
// once.
//
// Raft's main goroutine passes all committed entries to the FSM in one go. It blocks while 128 batches are queued, and
// while too much is read ahead (log_readahead.go). A replica that replays a long log at startup, or is throttled after
// a snapshot install, would neither vote nor store entries until it was done, so the loss of the leader could leave the
// group unable to elect another. Such a follower therefore learns of commits in steps:
//
//	limitCommitIndex  lowers the commit index of a message to what Raft can queue without blocking
//	repeatHeld        repeats the leader's message with the next step once most of the previous step is applied
//
// Lowering the commit index is always safe, since the leader could have sent the message earlier.
//
// A replica that is holding back commits could not serve as leader. It rejects leadership transfers and lets other
// replicas campaign first.
type backlog struct {
	group *Group

	lastMessage atomic.Int64 // uptime of the latest message from a leader
	holdingBack atomic.Bool  // commits are being held back
	isCurrent   atomic.Bool  // the result of IsCurrent on a follower

	// The following fields are guarded by inbox.mu.
	stepInstance   *instance                  // the instance to which releasedCommit applies
	releasedCommit uint64                     // the highest commit index passed to Raft
	heldMessage    *raft.AppendEntriesRequest // the message to repeat, without entries; nil if nothing is held back
	heldCommit     uint64                     // the original commit index of heldMessage

	mu struct {
		lock.Leaf
		activity  fsmActivity
		sample    lagSample
		progress  entryProgress
		committed uint64 // the highest commit index that a leader has sent
	}
}

// lagSample measures the time from learning of a commit index until all entries up to it are applied.
type lagSample struct {
	target    uint64 // the commit index; 0 if no sample is in progress
	startedAt time.Duration
}

// entryProgress records when the engine was last seen to work on a long entry.
type entryProgress struct {
	counter uint64 // Options.EntryProgress
	seenAt  time.Duration
}

// sample reads the counter. If counts is false, it ignores the progress since the last call.
func (p *entryProgress) sample(o *Options, now time.Duration, counts bool) {
	counter := o.EntryProgress()
	if counter != p.counter && counts {
		p.seenAt = now
	}
	p.counter = counter
}

// fsmActivity records when the FSM goroutine was last seen to be active.
type fsmActivity struct {
	// fsm.callCount
	calls uint64
	since time.Duration // when that value was first seen
}

const (
	// maxUnsteppedLag is how many committed entries may be unapplied before commits are released in steps. They form at
	// most as many batches, and Raft queues 128.
	maxUnsteppedLag = 120
	// A step is limited to maxStepBatches full batches and maxStepBytes. The next step may begin when at most
	// stepLowWater entries of the previous one are unapplied.
	maxStepBatches = 32
	maxStepBytes   = 8 << 20
	stepLowWater   = 64
	// backlogPollInterval is how often the follower checks whether the next step can begin.
	backlogPollInterval = 5 * time.Millisecond
	// fsmIdleAfter is how long the FSM must go without a call to count as idle.
	fsmIdleAfter = 2 * time.Millisecond

	// A replica becomes current when it applies a commit index within currentWithin of learning of it, and stops being
	// current when that takes longer than staleAfter, counted from the last entryProgress if that is later.
	currentWithin = time.Second
	staleAfter    = 10 * time.Second
)

// stepEnd returns the last index of a step that begins after the given index.
func (b *backlog) stepEnd(after uint64) uint64 {
	return b.group.opts.Log.Span(after, maxStepBatches*(b.group.opts.MaxInFlight+barrierSlots), maxStepBytes)
}

// noteLeaderMessage records the arrival of a leader's message and its commit index, which is 0 for a heartbeat. After a
// silence of a heartbeat timeout the replica may lack many entries, so it stops being current.
func (b *backlog) noteLeaderMessage(committed uint64) {
	now := b.group.Uptime()
	if silent := now - time.Duration(b.lastMessage.Swap(int64(now))); silent >= b.group.opts.Timeouts.Heartbeat {
		b.isCurrent.Store(false)
	}
	if committed > 0 {
		b.sampleLag(now, committed)
	}
}

// sampleLag updates isCurrent from the lag sample in progress. If that sample is complete or there is none, it starts a
// new one for the given commit index.
func (b *backlog) sampleLag(now time.Duration, committed uint64) {
	i := b.group.running.Load()
	if i == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sampleProgressLocked(now, committed)
	r := &b.mu.sample
	switch took := now - r.startedAt; {
	case r.target == 0:
	case !b.isAppliedLocked(i, r.target, now):
		if min(took, now-b.mu.progress.seenAt) > staleAfter {
			b.isCurrent.Store(false)
		}
		return
	case took <= currentWithin:
		b.isCurrent.Store(true)
	}
	*r = lagSample{committed, now}
}

// sampleProgressLocked records progress on a long entry that the leader may be applying too. The follower is not behind for that,
// because every replica needs the time.
func (b *backlog) sampleProgressLocked(now time.Duration, committed uint64) {
	b.mu.committed = max(b.mu.committed, committed)
	maxUnapplied := uint64(b.group.opts.MaxInFlight + barrierSlots) // on the leader
	b.mu.progress.sample(&b.group.opts, now, b.mu.committed <= b.group.opts.Engine.AppliedIndex()+maxUnapplied)
}

// isAppliedLocked reports whether all entries up to index are applied. The engine's applied index counts only commands,
// so trailing entries of other types count as applied once Raft has dispatched them and the FSM is idle.
func (b *backlog) isAppliedLocked(i *instance, index uint64, now time.Duration) bool {
	if i.raft.AppliedIndex() < index {
		return false
	}
	return b.group.opts.Engine.AppliedIndex() >= index || b.isFSMIdleLocked(i, now)
}

// isFSMIdleLocked samples the FSM's activity and reports whether it has had no call for fsmIdleAfter.
func (b *backlog) isFSMIdleLocked(i *instance, now time.Duration) bool {
	calls := i.fsm.callCount.Load()
	if l := &b.mu.activity; calls != l.calls || calls%2 == 1 {
		*l = fsmActivity{calls, now}
		return false
	}
	return now-b.mu.activity.since >= fsmIdleAfter
}

// limitCommitIndex lowers the commit index of a leader's message to the end of the current step if the follower is far
// behind. It then saves a copy of the message for repeatHeld. A halted replica learns of no commits.
func (b *backlog) limitCommitIndex(m *raft.AppendEntriesRequest) {
	if b.group.damage.isHalted() {
		m.LeaderCommitIndex = 0
		b.clearHeld()
	}
	committed, i := m.LeaderCommitIndex, b.group.running.Load()
	if i == nil || b.heldMessage == nil && committed <= b.group.opts.Engine.AppliedIndex()+maxUnsteppedLag {
		return
	}
	if b.stepInstance != i {
		b.stepInstance, b.releasedCommit = i, 0
	}
	if b.heldMessage != nil && committed < b.heldCommit { // a heartbeat or a reordered message
		m.LeaderCommitIndex = min(committed, b.releasedCommit)
		return
	}
	to, begins := b.advanceStep(i)
	// stepEnd cannot see the message's own entries, which are not in the log yet
	if to >= committed || begins && to >= m.PrevLogEntry {
		b.releasedCommit = max(to, committed)
		b.clearHeld()
		return
	}
	m.LeaderCommitIndex = to
	b.heldCommit = committed
	b.heldMessage = &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: m.ProtocolVersion, ID: bytes.Clone(m.ID), Addr: bytes.Clone(m.Addr)},
		Term:      m.Term, PrevLogEntry: m.PrevLogEntry, PrevLogTerm: m.PrevLogTerm,
	}
	if n := len(m.Entries); n > 0 {
		b.heldMessage.PrevLogEntry, b.heldMessage.PrevLogTerm = m.Entries[n-1].Index, m.Entries[n-1].Term
	}
	b.holdingBack.Store(true)
}

// clearHeld records that no commits are held back.
func (b *backlog) clearHeld() {
	b.heldMessage = nil
	b.holdingBack.Store(false)
}

// advanceStep returns the highest commit index that Raft may be given now, and whether that begins a new step. A new
// step begins only when most of the previous one is applied.
func (b *backlog) advanceStep(i *instance) (to uint64, begins bool) {
	handed, applied := i.raft.AppliedIndex(), b.group.opts.Engine.AppliedIndex()
	b.mu.Lock()
	idle := b.isFSMIdleLocked(i, b.group.Uptime())
	b.mu.Unlock()
	b.releasedCommit = max(b.releasedCommit, handed)
	if awaited := i.judge.awaited.Load(); awaited > b.releasedCommit { // the step cannot be applied without this verdict
		b.releasedCommit = awaited
		return b.releasedCommit, true
	}
	if !idle && (b.releasedCommit > applied+stepLowWater || b.releasedCommit > b.stepEnd(applied)) {
		return b.releasedCommit, false
	}
	b.releasedCommit = b.stepEnd(b.releasedCommit)
	return b.releasedCommit, true
}

// poll updates the lag sample and returns a message that releases the next step to Raft, or nil. It returns nil
// whenever waiting, the number of messages already queued for Raft, is positive.
func (b *backlog) poll(waiting int) *raft.AppendEntriesRequest {
	if until := b.sampleTarget(); until > 0 {
		b.sampleLag(b.group.Uptime(), until)
	}
	if waiting > 0 {
		return nil
	}
	return b.repeatHeld()
}

// sampleTarget returns the commit index of the lag sample in progress, or 0.
func (b *backlog) sampleTarget() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.sample.target
}

// repeatHeld returns a copy of the held message with the commit index of the next step, or nil if no step is due. Raft
// treats any message as a sign of life from the leader, so none is repeated once the leader has been silent for half a
// heartbeat timeout.
func (b *backlog) repeatHeld() (m *raft.AppendEntriesRequest) {
	if b.heldMessage == nil {
		return nil
	}
	i := b.group.running.Load()
	if i == nil || i != b.stepInstance || b.group.Uptime()-time.Duration(b.lastMessage.Load()) > b.group.opts.Timeouts.Heartbeat/2 {
		return nil
	}
	to, begins := b.advanceStep(i)
	if !begins && to < b.heldCommit {
		return nil
	}
	next := *b.heldMessage
	next.LeaderCommitIndex = min(to, b.heldCommit)
	if to >= b.heldCommit {
		b.clearHeld()
	}
	return &next
}

// needsPoll reports whether poll should run on a timer: commits are held back or the replica is not current, and a
// leader was heard from recently.
func (b *backlog) needsPoll() bool {
	return (b.heldMessage != nil || !b.isCurrent.Load()) && b.group.Uptime()-time.Duration(b.lastMessage.Load()) < b.group.opts.Timeouts.Heartbeat
}
