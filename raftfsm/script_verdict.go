package raftfsm

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/verdict"
)

// A long script waits inside Apply for a verdict that follows its entry in the log (package verdict). The verdict therefore
// bypasses everything that waits for the FSM: the registry of proposals, the gate, and the FSM's own queue. It is a no-op entry,
// which Raft commits without passing it to the FSM. The log store indexes it (log_verdicts.go), and the script's goroutine
// compares its index with the commit index.

// ScriptHost is the node's part in ending long scripts. Its methods are called with the engine's locks held.
type ScriptHost interface {
	// MaxScriptSteps returns the steps beyond which a leader stops a running script, or 0.
	MaxScriptSteps() int64
	// AbandonsScripts reports whether the group is about to be closed, and need not finish a long script.
	AbandonsScripts() bool
	// PostponeScript returns nil, or a channel until whose closing the running script must leave the engine to the node. The script
	// is then abandoned, and runs again afterwards.
	PostponeScript() (until <-chan struct{})
}

// verdictWaitInterval is how long a script waits before it checks the replica's role again. It also limits the rate of failed proposals.
const verdictWaitInterval = 50 * time.Millisecond

// verdictMark is the Extensions of a verdict on its way to the log store. It is recognized by its address, so no peer can send one.
var verdictMark = make([]byte, 1)

// scriptJudge is the verdict.Judge of a Raft instance.
type scriptJudge struct {
	group    *Group
	instance *instance

	// Only the applying goroutine writes these fields.
	proposal       *verdictProposal // the latest one
	postponedUntil <-chan struct{}  // see ScriptHost

	awaited    atomic.Uint64 // the index of the stored verdict for whose commit a script waits, or 0
	restarting atomic.Bool   // the instance is about to be stopped, which waits for the FSM
	abandoned  atomic.Bool   // the state includes a part of an entry
}

// verdictProposal is an attempt to log a verdict.
type verdictProposal struct {
	script   verdict.ID
	failedAt atomic.Int64 // uptime; 0 while the attempt lasts, and after a success
}

// MaxSteps implements verdict.Judge.
func (j *scriptJudge) MaxSteps() int64 { return j.group.opts.Scripts.MaxScriptSteps() }

// Decide implements verdict.Judge.
func (j *scriptJudge) Decide(p verdict.Progress) verdict.Action {
	i := j.instance
	<-i.ready
	j.awaited.Store(0)
	if j.mustAbandon() {
		return verdict.Abandon
	}
	r := verdict.Replica{Leads: i.raft.State() == raft.Leader, MaxSteps: j.MaxSteps()}
	logged, isStored, isCommitted := i.findVerdict(p.ID)
	switch {
	case isCommitted:
		r.Stage, r.StopAt = verdict.Committed, logged.StopAt
	case isStored, j.isProposing(p.ID):
		r.Stage = verdict.Pending
	}
	switch action := verdict.Next(p, r); action {
	case verdict.Propose:
		j.propose(p.Verdict())
	case verdict.Wait:
	default:
		return action
	}
	j.awaited.Store(logged.At)
	select {
	case <-i.store.verdicts.changed:
	case <-time.After(verdictWaitInterval):
	}
	return verdict.Wait
}

// mustAbandon reports whether the instance cannot wait for the script, or cannot log its verdict any more.
func (j *scriptJudge) mustAbandon() bool {
	i := j.instance
	if d := i.direct.Load(); d != nil && d.hasLostTerm() {
		return true
	}
	j.postponedUntil = j.group.opts.Scripts.PostponeScript()
	return j.postponedUntil != nil || j.restarting.Load() || i.context.Err() != nil || j.isClosing()
}

func (j *scriptJudge) isClosing() bool {
	return j.group.context.Err() != nil || j.group.opts.Scripts.AbandonsScripts()
}

// isProposing reports whether a verdict on the script is on its way to the log, or has only just failed.
func (j *scriptJudge) isProposing(script verdict.ID) bool {
	if j.proposal == nil || j.proposal.script != script {
		return false
	}
	failedAt := time.Duration(j.proposal.failedAt.Load())
	return failedAt == 0 || j.group.opts.Uptime()-failedAt < verdictWaitInterval
}

// propose logs a verdict in the background, because the caller holds the engine's locks.
func (j *scriptJudge) propose(v verdict.Verdict) {
	g, i, proposal := j.group, j.instance, &verdictProposal{script: v.ID}
	j.proposal = proposal
	g.tasks.Go(func() {
		if err := g.commitVerdict(i, v); err != nil {
			proposal.failedAt.Store(int64(max(g.opts.Uptime(), 1)))
		}
		wakeUp(i.store.verdicts.changed)
	})
}

// commitVerdict appends a verdict to the log, and waits until it is committed.
func (g *Group) commitVerdict(i *instance, v verdict.Verdict) error {
	if d := g.gate.joinDirect(i); d != nil {
		defer d.leave()
		return d.storeVerdict(v)
	}
	return g.awaitFuture(i.raft.ApplyLog(raft.Log{Data: v.Encode(), Extensions: verdictMark}, 0))
}

// findVerdict returns the first verdict on a script in the instance's log. It reads the commit index first, because another
// entry could otherwise replace the verdict and be committed in between.
func (i *instance) findVerdict(script verdict.ID) (_ verdict.Logged, isStored, isCommitted bool) {
	committed := max(i.raft.CommitIndex(), i.lastDirectIndex())
	logged, isStored := i.store.verdicts.Find(script)
	return logged, isStored, isStored && logged.At <= committed
}

// onAbandoned handles an entry that has failed with verdict.ErrAbandoned. The restart rolls it back.
func (j *scriptJudge) onAbandoned() {
	j.abandoned.Store(true)
	if !j.isClosing() {
		j.group.scheduleRestart(j.instance, "this replica has given up a long script; applying the log again from the checkpoint")
	}
}

// rollBackAbandoned returns the state to the checkpoint if the stopped instance has abandoned a script, and waits if
// that is postponed. It interrupts the long reads that outlast Timeouts.Drain.
func (g *Group) rollBackAbandoned(old *instance) error {
	if !old.judge.abandoned.Load() {
		return nil
	}
	err := g.rollBack()
	for errors.Is(err, keyspace.ErrViewed) && g.context.Err() == nil {
		g.opts.Logger.Warn("interrupting long reads, such as RDB transfers, in order to undo a long script", "shard", g.opts.Group)
		g.opts.Repair.Engine.Keys().InterruptViews()
		err = g.rollBack() // it waits for a read that has begun in between
	}
	if err != nil {
		return fmt.Errorf("shard %d: undo a long script: %w", g.opts.Group, err)
	}
	old.fsm.applyFailed = false
	if until := old.judge.postponedUntil; until != nil {
		select {
		case <-until:
		case <-g.closing:
		}
	}
	return nil
}

// committedJudge is the verdict.Judge of a fork, which may be ahead of its replica. It abandons a script whose verdict that
// replica does not know yet.
type committedJudge struct{ group *Group }

func (committedJudge) MaxSteps() int64 { return 0 }

func (j committedJudge) Decide(p verdict.Progress) verdict.Action {
	if p.Exempt {
		return verdict.Continue
	}
	i := j.group.running.Load()
	err := i.store.verdicts.complete(p.Index - 1)
	logged, _, isCommitted := i.findVerdict(p.ID)
	if err != nil || !isCommitted {
		return verdict.Abandon
	}
	return verdict.Next(p, verdict.Replica{Stage: verdict.Committed, StopAt: logged.StopAt})
}

func isAbandoned(err error) bool { return errors.Is(err, verdict.ErrAbandoned) }
