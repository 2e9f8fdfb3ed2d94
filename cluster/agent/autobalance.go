package agent

import (
	"fmt"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/internal/autobalance"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

const (
	defaultBalanceAfter = 5 * time.Minute
	// The nodes are measured ten times per Options.BalanceAfter, within these limits. During a run, the shorter one applies.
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
	// The times at which epoch and UpNodes have changed, and at which the run has last made progress.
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

func (b *balanceDriver) tick(d *metadata.Cluster, now time.Time) {
	b.noteChanges(d, now)
	if !d.AutoBalances() || d.IsBalancing() {
		b.needsNode.Store(false)
	}
	switch {
	case !d.AutoBalances() && !d.IsBalancing():
		b.monitor.Interrupt()
	case now.Sub(b.progressAt) > stallTimeout:
		b.abandonStep(d, now)
	case plan.BalanceObstacle(d) != "" || now.Sub(b.nodesAt) < min(b.delay(), maxJoinWait):
		b.monitor.Interrupt()
	case !now.Before(b.nextSample):
		b.sample(d, now)
	}
}

// noteChanges updates the times of the latest changes.
func (b *balanceDriver) noteChanges(d *metadata.Cluster, now time.Time) {
	if d.Epoch != b.epoch {
		b.epoch, b.epochAt, b.progressAt, b.nextSample = d.Epoch, now, now, now
	}
	upNodes := 0
	for i := range d.Nodes {
		if d.Nodes[i].State == metadata.NodeUp {
			upNodes++
		}
	}
	if upNodes != b.upNodes {
		b.upNodes, b.nodesAt = upNodes, now
	}
	if !plan.IsBalanceStalled(d, b.opts.BackupPending) {
		b.progressAt = now
	}
}

func (b *balanceDriver) abandonStep(seen *metadata.Cluster, now time.Time) {
	b.progressAt = now
	if b.updateIfSame(seen, metadata.Cluster.AbandonStep) {
		b.opts.Logger.Warn("a step of auto-balance makes no progress; it is canceled", "event", "balance")
	}
}

// updateIfSame applies a change unless the metadata has changed in a way that matters to it. It reports whether it did.
func (a *Agent) updateIfSame(seen *metadata.Cluster, change func(metadata.Cluster) metadata.Cluster) (applied bool) {
	_, err := a.opts.Meta.Update(a.ctx, func(d metadata.Cluster) (metadata.Cluster, error) {
		applied = plan.IsSameForBalance(&d, seen)
		if !applied {
			return d, nil
		}
		return change(d), nil
	})
	a.logError("balance", err)
	return applied && err == nil
}

// sample measures all nodes. It then continues the run, or starts one if the monitor asks for it.
func (b *balanceDriver) sample(d *metadata.Cluster, now time.Time) {
	b.nextSample = now.Add(min(max(b.delay()/10, minSampleInterval), maxSampleInterval))
	sizes := b.sizes.source.Collect(b.ctx, d, plan.BalanceRequest(d), sizesTimeout)
	if plan.SizesObstacle(d, sizes) != "" {
		b.monitor.Interrupt()
		return
	}
	b.needsNode.Store(!d.IsBalancing() && len(plan.NodesShortOfRoom(d, sizes)) > 0)
	in := plan.NewBalanceInput(d, sizes, b.opts.Balance == nil || b.opts.Balance())
	loadsSettled, running := now.Sub(b.epochAt) >= loadsSettleTime, *d
	switch {
	case d.IsBalancing():
		b.monitor.MarkResting(in.Cluster, now)
	case !loadsSettled && !in.IsIdle():
		b.monitor.Interrupt()
		return
	default:
		goals := b.monitor.Observe(in.Cluster, now, b.delay(), in.Accepts(d))
		if goals == 0 {
			return
		}
		running = d.StartBalancing(goals)
	}
	b.monitor.Interrupt()
	b.nextSample = now.Add(minSampleInterval)
	next, step := plan.StepBalance(running, in, loadsSettled, now.UnixMilli())
	if next.Reshard.SplitsShard() {
		unwatched, err := b.checkTraffic(d, &next)
		if len(unwatched) > 0 {
			return
		}
		if err != nil {
			b.opts.Logger.Warn("auto-balance leaves "+metadata.NameDatabases(next.Reshard.Databases)+" in place", "event", "balance", "reason", err)
			next, step = running.WithAutoBalance(func(run *metadata.AutoBalance) { run.Stage = step.Stage + 1 }), nil
		}
	}
	applied := b.updateIfSame(d, func(d metadata.Cluster) metadata.Cluster {
		d.Shards, d.AutoBalance, d.Reshard = next.Shards, next.AutoBalance, next.Reshard
		return d
	})
	switch {
	case !applied:
	case step != nil:
		b.monitor.NoteStep(step, now, b.delay())
		b.logStep(status.DescribeBalance(in, d, step))
	case !next.IsBalancing() && running.AutoBalance.Stage > 0:
		b.opts.Logger.Info("auto-balance has finished", "event", "balance")
	}
}

func (b *balanceDriver) logStep(s status.BalanceStep) {
	b.opts.Logger.Info("auto-balance takes a step", "event", "balance", "reason", s.Reason, "changes", strings.Join(s.Changes, "; "), "copies", plan.FormatBytes(s.Bytes),
		"fullest_node", fmt.Sprintf("%.2f to %.2f of its share", s.DataBefore, s.DataAfter),
		"busiest_node", fmt.Sprintf("%.2f to %.2f of its share", s.LoadBefore, s.LoadAfter))
}
