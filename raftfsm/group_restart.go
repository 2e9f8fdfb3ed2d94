package raftfsm

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// restart drains the proposals in flight, stops Raft, calls between, and starts a new Raft instance from the log and
// the store. The new instance applies entries with the pacer that between returns, if any. During the restart proposals
// fail with ErrNotLeader. The caller holds restartMu. An error is that of between, which may be nil, or means that
// between was not called, or that the new instance failed to start, which is fatal.
func (g *Group) restart(ctx context.Context, between func(old *instance) (*applyPacer, error)) error {
	old := g.running.Load()
	old.judge.restarting.Store(true)
	defer old.judge.restarting.Store(false)
	_, resumeDirect := g.gate.suspendDirect() // the session counts as in flight until it has ended
	defer resumeDirect()
	g.inFlight.pause()
	defer func() {
		g.inFlight.resume()
		wakeUp(g.leaderChanges) // make watchLeadership check again
	}()
	g.gate.reset()
	wakeUp(g.wakeReaper)
	if err := g.inFlight.waitEmpty(ctx); err != nil {
		return err
	}
	if err := old.stop().Error(); err != nil {
		return fmt.Errorf("stop Raft: %w", err)
	}
	if err := g.rollBackAbandoned(old); err != nil {
		if g.context.Err() == nil {
			g.opts.Fatal(err)
		}
		return err
	}
	var pacer *applyPacer
	var result error
	if between != nil {
		pacer, result = between(old)
	}
	if err := g.startInstance(old.fsm.applyFailed, pacer); err != nil {
		err = fmt.Errorf("shard %d: restart Raft: %w", g.opts.Group, err)
		g.opts.Fatal(err)
		return errors.Join(err, result)
	}
	return result
}

// isRestarting reports whether Raft is stopped although the group is open.
func (g *Group) isRestarting() bool {
	return g.running.Load().stopped.Load() && g.context.Err() == nil
}

// A leader adopts a configuration change as soon as it proposes it. If the log rejects the entry, for example because
// the disk is full, hashicorp/raft steps down but keeps the configuration, even in later terms, although no log
// contains it. A sole voter would then wait forever for the vote of a node that never joined. So Raft is restarted from
// the log. Until then the replica requests no votes and takes no checkpoint, which might record the change.

// onConfigRejected is called on Raft's main goroutine when the log rejects a configuration entry. If the instance
// leads, it disables the instance and schedules a restart.
func (g *Group) onConfigRejected(i *instance) {
	if g.running.Load() != i || i.raft.State() != raft.Leader {
		return // a follower adopts only configurations that it has stored
	}
	g.scheduleRestart(i, "the log rejected a configuration change; restarting Raft without it")
}

// scheduleRestart disables an instance whose state disagrees with the log, and replaces it in the background.
func (g *Group) scheduleRestart(i *instance, warning string) {
	i.cancel()
	g.tasks.Go(func() { g.replaceInstance(i, warning) }) // Close waits for tasks after Raft has stopped
}

// replaceInstance logs the warning and restarts Raft, unless the group is closing or i was already replaced.
func (g *Group) replaceInstance(i *instance, warning string) {
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	if g.context.Err() != nil || g.running.Load() != i {
		return
	}
	g.opts.Logger.Warn(warning, "shard", g.opts.Group)
	// on failure the group is closing or the process is exiting
	_ = g.restart(g.context, nil)
}
