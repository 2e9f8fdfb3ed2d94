package cluster

import (
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/internal/autobalance"
)

const (
	defaultBalanceAfter = 5 * time.Minute
	// The nodes are measured ten times per AgentOptions.BalanceAfter, within these limits. During a run, the shorter one applies.
	minSampleInterval = time.Second
	maxSampleInterval = 10 * time.Second
	// maxJoinWait is how long a run waits for further nodes to join or drain, so that one plan covers all.
	maxJoinWait = 10 * time.Second
	// loadsSettleTime is how long the nodes' averages of their loads take to follow a change of the slot map or of a leader.
	loadsSettleTime = 25 * time.Second
	// stallTimeout is how long a step may make no progress.
	stallTimeout = 2 * time.Minute
)

// balanceDriver starts and executes the runs of automatic balancing during one leadership of the meta group.
type balanceDriver struct {
	*Agent
	monitor autobalance.Monitor

	epoch   uint64
	upNodes int
	// The times at which epoch and upNodes have changed, and at which the run has last made progress.
	epochAt, nodesAt, progressAt time.Time
	nextSample                   time.Time
}

// balanceLoop balances the cluster while this node leads the meta group.
func (a *Agent) balanceLoop() {
	var driver *balanceDriver
	for v := range a.opts.Meta.Views(a.ctx, a.opts.Tick) {
		if !a.opts.Meta.Leads() {
			driver = nil
			a.needsNode.Store(false)
			continue
		}
		if driver == nil {
			driver = &balanceDriver{Agent: a}
		}
		driver.tick(v.Metadata, a.opts.Clock())
	}
}

// NeedsNode reports whether automatic balancing is on, and leaves a node with too much data. It is false unless this node leads
// the meta group.
func (a *Agent) NeedsNode() bool { return a.needsNode.Load() }

func (b *balanceDriver) delay() time.Duration {
	if b.opts.BalanceAfter == nil {
		return defaultBalanceAfter
	}
	return b.opts.BalanceAfter()
}

func (b *balanceDriver) tick(d *Document, now time.Time) {
	b.noteChanges(d, now)
	if !d.autoBalances() || d.isBalancing() {
		b.needsNode.Store(false)
	}
	switch {
	case !d.autoBalances() && !d.isBalancing():
		b.monitor.Interrupt()
	case now.Sub(b.progressAt) > stallTimeout:
		b.abandonStep(d, now)
	case d.balanceObstacle() != "" || now.Sub(b.nodesAt) < min(b.delay(), maxJoinWait):
		b.monitor.Interrupt()
	case !now.Before(b.nextSample):
		b.sample(d, now)
	}
}

// noteChanges updates the times of the latest changes.
func (b *balanceDriver) noteChanges(d *Document, now time.Time) {
	if d.Epoch != b.epoch {
		b.epoch, b.epochAt, b.progressAt, b.nextSample = d.Epoch, now, now, now
	}
	upNodes := 0
	for i := range d.Nodes {
		if d.Nodes[i].State == NodeUp {
			upNodes++
		}
	}
	if upNodes != b.upNodes {
		b.upNodes, b.nodesAt = upNodes, now
	}
	if !d.isBalanceStalled(b.opts.BackupPending) {
		b.progressAt = now
	}
}

func (b *balanceDriver) abandonStep(seen *Document, now time.Time) {
	b.progressAt = now
	if b.updateIfSame(seen, Document.abandonStep) {
		b.opts.Logger.Warn("a step of auto-balance makes no progress; it is canceled", "event", "balance")
	}
}

// updateIfSame applies a change unless the metadata has changed in a way that matters to it. It reports whether it did.
func (a *Agent) updateIfSame(seen *Document, change func(Document) Document) (applied bool) {
	_, err := a.opts.Meta.Update(a.ctx, func(d Document) (Document, error) {
		applied = d.isSameForBalance(seen)
		if !applied {
			return d, nil
		}
		return change(d), nil
	})
	a.logError("balance", err)
	return applied && err == nil
}

// isSameForBalance reports whether a step that was chosen for other metadata applies to d too.
func (d *Document) isSameForBalance(seen *Document) bool {
	inputs := func(d *Document) []any {
		return []any{d.Nodes, d.Shards, d.Placements, d.PinnedSlots, d.AutoBalance, d.Reshard, d.Migrations, d.LastShard, d.totalReplicas(), d.Source,
			d.Together, d.Merging, d.Databases}
	}
	return d.Version == seen.Version || reflect.DeepEqual(inputs(d), inputs(seen))
}

// sample measures all nodes. It then continues the run, or starts one if the monitor asks for it.
func (b *balanceDriver) sample(d *Document, now time.Time) {
	b.nextSample = now.Add(min(max(b.delay()/10, minSampleInterval), maxSampleInterval))
	sizes := b.sizes.source.collect(b.ctx, d, d.balanceRequest(), sizesTimeout)
	if d.sizesObstacle(sizes) != "" {
		b.monitor.Interrupt()
		return
	}
	b.needsNode.Store(!d.isBalancing() && len(d.nodesShortOfRoom(sizes)) > 0)
	in := d.newBalanceInput(sizes, b.opts.Balance == nil || b.opts.Balance())
	loadsSettled, running := now.Sub(b.epochAt) >= loadsSettleTime, *d
	switch {
	case d.isBalancing():
		b.monitor.MarkResting(in.Cluster, now)
	case !loadsSettled && !in.IsIdle():
		b.monitor.Interrupt()
		return
	default:
		goals := b.monitor.Observe(in.Cluster, now, b.delay(), in.accepts(d))
		if goals == 0 {
			return
		}
		running = d.startBalancing(goals)
	}
	b.monitor.Interrupt()
	b.nextSample = now.Add(minSampleInterval)
	next, step := running.stepBalance(in, loadsSettled, now.UnixMilli())
	if next.Reshard.splitsShard() {
		unwatched, err := b.checkTraffic(d, &next)
		if len(unwatched) > 0 {
			return
		}
		if err != nil {
			b.opts.Logger.Warn("auto-balance leaves "+nameDatabases(next.Reshard.Databases)+" in place", "event", "balance", "reason", err)
			next, step = running.withAutoBalance(func(run *AutoBalance) { run.Stage = step.Stage + 1 }), nil
		}
	}
	applied := b.updateIfSame(d, func(d Document) Document {
		d.Shards, d.AutoBalance, d.Reshard = next.Shards, next.AutoBalance, next.Reshard
		return d
	})
	switch {
	case !applied:
	case step != nil:
		b.monitor.NoteStep(step, now, b.delay())
		b.logStep(in.describe(d, step))
	case !next.isBalancing() && running.AutoBalance.Stage > 0:
		b.opts.Logger.Info("auto-balance has finished", "event", "balance")
	}
}

func (b *balanceDriver) logStep(s BalanceStep) {
	b.opts.Logger.Info("auto-balance takes a step", "event", "balance", "reason", s.Reason, "changes", strings.Join(s.Changes, "; "), "copies", formatBytes(s.Bytes),
		"fullest_node", fmt.Sprintf("%.2f to %.2f of its share", s.DataBefore, s.DataAfter),
		"busiest_node", fmt.Sprintf("%.2f to %.2f of its share", s.LoadBefore, s.LoadAfter))
}
