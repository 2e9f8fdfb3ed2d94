package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/invariants"
)

// Proposal is a request to append a batch to the log and apply it. The caller allocates it and may reuse it, but the
// group owns it between Propose and Done.
type Proposal struct {
	// Batch holds the commands. An empty batch still takes an entry, and acts as a barrier.
	Batch *engine.Batch
	// Loop identifies the proposing event loop in the entry's origin.
	Loop uint32
	// Done is called exactly once: with nil by the applying goroutine as soon as the replies are complete, or with an error,
	// usually by another goroutine. Propose itself calls it only if the group is closed. Done must not block on the
	// group. Afterwards the group uses neither the proposal nor its Replies. After ErrIndeterminate, however, Raft may
	// still read the entry's bytes, so the batch must be dropped rather than Reset and reused.
	Done func(p *Proposal, err error)
	// Inline, if set, offers the proposer's goroutine for a direct commit (direct.go), which saves waking another one.
	// Propose may call it once, with locks held, so it must only remember commit. The proposer should call commit soon
	// after Propose has returned, without holding a lock; otherwise another goroutine takes over. commit stores and
	// applies the batch, and may block.
	Inline func(commit func())
	// Term, if not 0, is the only term in which the batch may take effect. If this replica loses the leadership, Done then
	// waits until the log has settled the outcome (batch_term.go). Propose sets it for a batch with tags.
	Term uint64

	number    uint64 // key in the inFlight registry; 0 if the proposal was refused
	jumpQueue bool   // goes to the front of the gate's queue
	isDone    bool   // Done has been called since Propose
	index     uint64 // of the entry; set once it is applied
	term      uint64 // of the entry; set once it is applied
}

// complete calls Done, after which p may be reused.
func (p *Proposal) complete(err error) {
	invariants.Check(!p.isDone, "raftfsm: a proposal is completed twice")
	p.isDone = true
	p.Done(p, err)
}

// Propose stamps the batch's entry with the clock and a random seed, registers it and queues it for Raft. It does not
// wait for the result, which is passed to p.Done.
func (g *Group) Propose(p *Proposal) {
	f := g.filter.footprint(p.Batch)
	g.proposeMu.Lock()
	defer g.proposeMu.Unlock()
	g.propose(p, f)
}

// ProposeJudged is Propose for a batch with commands that depend on earlier proposals. It first calls judge with
// LeaderTerm while all other proposals are blocked. judge may modify the commands in place, and must not block or call
// the group.
func (g *Group) ProposeJudged(p *Proposal, judge func(term uint64)) {
	f := g.filter.footprint(p.Batch)
	g.proposeMu.Lock()
	defer g.proposeMu.Unlock()
	judge(g.LeaderTerm())
	g.propose(p, f)
}

// propose registers, seals and queues a batch whose footprint is f, and adds f to the keyFilter. If the batch is too
// large, this replica does not lead or the registry rejects the batch, it arranges for Done to get the error instead.
// The caller holds proposeMu, so that batches reach Raft in the order in which they enter the filter.
func (g *Group) propose(p *Proposal, f engine.Footprint) {
	now := g.clock.read()
	h := g.clock.stamp(now, g.CanRead)
	h.Level = g.opts.Level()
	p.isDone = false
	number, err := g.register(p, f, h, now.since)
	if err != nil {
		p.number = 0 // a stale number from another Group could make Recall match the wrong batch
		if !g.inFlight.refuse(p, err) {
			p.complete(ErrClosed)
		}
		wakeUp(g.wakeReaper)
		return
	}
	g.filter.add(f)
	h.Seed = g.opts.Random()
	h.Origin = engine.Origin{Node: g.opts.Opening, Loop: p.Loop, Group: g.opts.Group, Batch: number}
	entry := p.Batch.Seal(h)
	p.number = number
	g.gate.enqueue(sealedBatch{number: number, entry: entry, term: p.Term, jumpQueue: p.jumpQueue}, p.Inline) // from here on p may already be done and reused
}

// register checks a proposal whose entry will have the header h, and adds it to the registry.
func (g *Group) register(p *Proposal, f engine.Footprint, h engine.Header, now time.Duration) (number uint64, err error) {
	if p.Batch.EntrySize()+h.Size()-(engine.Header{}).Size() > g.opts.MaxEntry { // Raft would step down if the log rejected the entry
		return 0, ErrTooLarge
	}
	if g.State() != raft.Leader {
		return 0, ErrNotLeader
	}
	if err := g.bindToTerm(p); err != nil {
		return 0, err
	}
	return g.inFlight.add(p, f, g.runningTime(now))
}

// Recall withdraws a proposal that is still queued for the next round. On success Done is not called, and the caller
// owns the batch again and may extend it and propose it again. This lets commands that arrive during a sync share one
// entry in the next. Recall returns false if the proposal was already submitted to Raft or completed. Only the proposer
// may call it, and only before Done.
func (g *Group) Recall(p *Proposal) bool {
	if p.Batch.HasWithdrawn() || !g.gate.recall(p.number) {
		return false
	}
	taken, f, ok := g.inFlight.take(p.number)
	if ok {
		g.batchFinished(f)
	}
	return taken != nil
}

// submitToRaft passes a batch from the gate to Raft and records its future. No other function gives Raft a batch.
func (g *Group) submitToRaft(s sealedBatch) {
	future := g.raft().ApplyLog(s.raftLog(), 0)
	g.inFlight.setFuture(s.number, future)
}
