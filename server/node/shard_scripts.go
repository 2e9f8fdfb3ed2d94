package node

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// A long script holds its shard's lock, which a node needs in order to start and to stop. The script gives way in both cases,
// and runs again later. An operator can then always reach the node, and stop the script with SCRIPT KILL, or by lowering script-max-steps.

// busyScriptTime is how long a script runs before its shard counts as busy with it. It is Redis's default busy-reply-threshold.
const busyScriptTime = 5 * time.Second

// scriptControl is the node's state for long scripts.
type scriptControl struct {
	portsOpen      chan struct{} // closed by ResumeScripts
	abandons       atomic.Bool   // see AbandonScripts
	announcedLimit atomic.Int64  // see AnnounceScriptLimit; 0 if there is none
}

// ResumeScripts is called once, when the server has opened its ports. Postponed scripts then run again.
func (n *Node) ResumeScripts() { close(n.scripts.portsOpen) }

// AbandonScripts makes the shards give up their long scripts, which would delay a shutdown.
func (n *Node) AbandonScripts() { n.scripts.abandons.Store(true) }

// AnnounceScriptLimit replaces script-max-steps for running scripts, until withdraw is called.
func (n *Node) AnnounceScriptLimit(steps int64) (withdraw func()) {
	n.scripts.announcedLimit.Store(steps)
	return func() { n.scripts.announcedLimit.CompareAndSwap(steps, 0) }
}

// BusyScript returns the script that has blocked the shard for busyScriptTime, or nil.
func (sh *Shard) BusyScript() *keyspace.LongScript {
	script := sh.Engine.Keys().LongScripts().Current.Load()
	if script == nil || process.Uptime()-script.Since < busyScriptTime {
		return nil
	}
	return script
}

// scriptHost is the raftfsm.ScriptHost of a shard.
type scriptHost struct{ shard *Shard }

func (h scriptHost) MaxScriptSteps() int64 {
	const unit = 1_000_000 // as in a logged budget
	if s := h.shard.scripts.killed.Load(); s != nil && s == h.shard.Engine.Keys().LongScripts().Current.Load() {
		return unit
	}
	n := h.shard.Node
	steps := cmp.Or(n.scripts.announcedLimit.Load(), n.config.Load().ScriptMaxSteps)
	return (steps + unit - 1) / unit * unit
}

// AbandonsScripts includes a shard that is closing. Its jobs must end before its group closes, and may be waiting for the script.
func (h scriptHost) AbandonsScripts() bool {
	return h.shard.Node.scripts.abandons.Load() || h.shard.Ctx.Err() != nil
}

func (h scriptHost) PostponeScript() (until <-chan struct{}) {
	sh, n := h.shard, h.shard.Node
	select {
	case <-n.scripts.portsOpen:
		return nil
	default:
	}
	script := sh.BusyScript()
	if script == nil || !n.options.OpensPortsLater {
		return nil
	}
	n.log.Warn("a long script holds up the start; it will run again once the ports are open. To stop it, lower script-max-steps",
		"shard", sh.ID, "script", script.Name)
	background.Signal(sh.scriptPostponed)
	return n.scripts.portsOpen
}

// waitReadyOrPostponed is WaitReady, but leaves the wait to the background if the replay is postponed because of a script.
func (sh *Shard) waitReadyOrPostponed(ctx context.Context) error {
	defer background.WatchProgress(ctx, sh.Engine.AppliedIndex)()
	ready := make(chan error, 1)
	sh.serving.Go(func() { ready <- sh.WaitReady(sh.Ctx) })
	select {
	case err := <-ready:
		return err
	case <-ctx.Done():
		return fmt.Errorf("shard %d did not become ready: %w", sh.ID, context.Cause(ctx))
	case <-sh.scriptPostponed:
	}
	sh.serving.Go(func() {
		if err := <-ready; err != nil && sh.Ctx.Err() == nil {
			sh.Node.Fatal(err)
		}
	})
	return nil
}
