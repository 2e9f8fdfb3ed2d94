package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/reads"
)

// instance is one run of hashicorp/raft. Installing a snapshot requires Raft to release the log and the store, which it
// does only by shutting down. The Group then continues with a new instance and keeps all its other state.
type instance struct {
	raft        *raft.Raft
	fsm         *fsm
	store       *logStore
	judge       scriptJudge
	summary     reads.Log                     // of the entries in store; empty without Options.Link
	direct      atomic.Pointer[directSession] // the latest session of direct commits, which may have ended
	checkpoints *checkpointGate
	timers      raftTimers
	ready       chan struct{}   // closed once Group.running points to this instance
	context     context.Context // cancelled when the instance is about to stop
	cancel      context.CancelFunc
	stopped     atomic.Bool // Raft's state does not show that: a message that it is still handling makes it a follower again
}

// startInstance reconciles the log with the store and starts a Raft instance on them. The previous instance must have
// stopped. If applyFailed is set, the new instance applies no entries either. A non-nil pacer throttles applying.
func (g *Group) startInstance(applyFailed bool, pacer *applyPacer) error {
	o := &g.opts
	snapshots := &snapshotStore{engine: o.Engine, pins: &g.pins}
	lossReason, err := reconcile(o)
	if errors.Is(err, errStoreLost) {
		snapshots.standIn, err = g.standInSnapshot(err)
	}
	if err != nil {
		return err
	}
	store, err := newLogStore(o)
	if err != nil {
		return err
	}
	store.readAhead.limit = o.ReadAhead
	store.truncatePrefix = g.truncateLog
	store.pacer = pacer
	store.damage = &g.damage
	i := &instance{store: store, checkpoints: &checkpointGate{}, ready: make(chan struct{})}
	store.followerDiskFull = func() bool {
		running := g.running.Load()
		return g.health.isDiskFull() && running != nil && running.raft.State() != raft.Leader
	}
	store.appendLogs = func(logs []*raft.Log) (func() error, error) { return g.appendForRaft(i, logs) }
	store.onDurable = func(logs []*raft.Log) { g.noteDurable(i, logs) }
	store.logSync = g.followers.logSync
	store.checkReports = func(logs []*raft.Log) error { return i.direct.Load().checkReports(logs) }
	store.onConfigRejected = func() { g.onConfigRejected(i) }
	i.context, i.cancel = context.WithCancel(context.Background())
	if pacer != nil {
		pacer.stopped = func() bool { return i.context.Err() != nil }
	}
	transport := &instanceTransport{sentry: g.sentry, group: g, instance: i, store: store}
	i.fsm = newFSM(o, g.inFlight, &g.gate, store.lastAtOpen)
	i.fsm.onFinished, i.fsm.afterEntry = g.batchFinished, o.OnApplied
	i.fsm.beforeOwn = func(l *raft.Log) { g.awaitSecondCopy(l, i.context.Done()) }
	i.fsm.onOwnLast = func(l *raft.Log, number uint64) { g.beginDirect(i, l, number) }
	// If the replica has waited for an entry, that is why the previous instance stopped applying.
	waited, waiting := g.damage.awaitsEntry(), g.neededDamage() != nil
	if waiting {
		g.waitForEntry()
	}
	i.fsm.applyFailed = applyFailed && !waited || waiting || g.damage.halted.Load()
	i.fsm.onFailure = func(index uint64, pending bool, err error) { g.onApplyFailure(i, index, pending, err) }
	i.fsm.onConfiguration = func() { wakeUp(g.damage.wakeRepair) }
	i.fsm.pacer = pacer
	i.fsm.load, store.awaitsRedelivery = store.load, i.fsm.awaitsRedelivery
	i.fsm.checkpoints = i.checkpoints
	if o.Scripts != nil {
		i.judge.group, i.judge.instance = g, i
		o.Repair.Engine.Keys().LongScripts().Verdicts.Judge = &i.judge
	}
	if o.Link != nil {
		g.attachSummary(i)
	}

	if err := g.detectLogLoss(lossReason); err != nil {
		i.cancel()
		return err
	}
	config := o.raftConfig()
	config.NotifyCh = g.leaderChanges
	if g.abstention.isActive() || waiting {
		config.HeartbeatTimeout, config.ElectionTimeout = never, never
		i.timers.stopped = true
	}
	if err := bootstrap(o, config, store, snapshots); err != nil {
		i.cancel()
		return fmt.Errorf("bootstrap: %w", err)
	}
	i.raft, err = raft.NewRaft(config, i.fsm, store, g.stable, snapshots, transport)
	if err != nil {
		i.cancel()
		return fmt.Errorf("start Raft: %w", err)
	}
	if !waiting && g.neededDamage() != nil { // Raft's scan for configurations has met damage
		close(i.ready)
		_ = i.stop().Error() // it is always nil
		return g.startInstance(applyFailed, pacer)
	}
	setLease(i.raft, never) // checkQuorum replaces it
	// A follower forgets its leader, and so votes, only after its timeout. Others' votes are not requested (mayCampaign).
	if waiting && !g.abstention.isActive() && !isSoleVoter(i.raft.GetConfiguration().Configuration(), o.ID) {
		g.setTimersStopped(i, false)
	}
	g.running.Store(i)
	if waited && !waiting {
		g.damage.entries.waiting.Store(false)
	}
	g.updateRetainedBytes()
	close(i.ready)
	return nil
}

// stop begins to shut the instance down, and interrupts its checkpoint and outgoing snapshots. The future resolves when
// the shutdown is complete.
func (i *instance) stop() raft.Future {
	i.cancel()
	i.checkpoints.close()
	i.stopped.Store(true)
	return i.raft.Shutdown()
}

// awaitFuture waits for a Raft future, or until the group has stopped. At shutdown Raft never resolves the futures that
// are queued for the FSM. Its futures have a ShutdownCh field that ends the wait, but Raft sets it only for snapshots,
// so it is set here by reflection.
func (g *Group) awaitFuture(f raft.Future) error {
	if p := reflect.ValueOf(f); p.Kind() == reflect.Pointer {
		if end := p.Elem().FieldByName("ShutdownCh"); end.IsValid() {
			end.Set(reflect.ValueOf(g.stop))
		}
	}
	return f.Error()
}

// awaitReady waits until the instance is the group's current one. It fails if the instance is about to stop.
func (i *instance) awaitReady() error {
	<-i.ready
	if i.context.Err() != nil {
		return errInstanceStopping
	}
	return nil
}

// raft returns the current Raft instance. It may have been shut down, in which case its methods report that.
func (g *Group) raft() *raft.Raft { return g.running.Load().raft }

// latestConfiguration returns the latest configuration, committed or not. It does not block: the future is already resolved.
func (g *Group) latestConfiguration() raft.Configuration {
	return g.raft().GetConfiguration().Configuration()
}

// storedIndex returns the last index that Raft has stored, or 0 before Raft has started.
func (g *Group) storedIndex() uint64 {
	index, _ := g.lossGuard.lastIndex()
	return index
}

// checkpointGate tracks an instance's checkpoint in progress, so that stopping the instance can interrupt it and
// prevent new ones.
type checkpointGate struct {
	lock.Mutex[checkpointLock]
	closed  bool
	current Checkpoint
}

var errInstanceStopping = errors.New("the shard's Raft instance is being stopped")

// begin starts a checkpoint with the given function and tracks it. It fails if the gate is closed.
func (c *checkpointGate) begin(begin func() (Checkpoint, error)) (Checkpoint, error) {
	c.Lock()
	defer c.Unlock()
	if c.closed {
		return nil, errInstanceStopping
	}
	begun, err := begin()
	if err == nil {
		c.current = begun
	}
	return begun, err
}

// close interrupts the checkpoint in progress and rejects later ones. Interrupting a finished checkpoint has no effect.
func (c *checkpointGate) close() {
	c.Lock()
	defer c.Unlock()
	c.closed = true
	if c.current != nil {
		c.current.Interrupt()
	}
}

func (c *checkpointGate) isClosed() bool {
	c.Lock()
	defer c.Unlock()
	return c.closed
}

// instanceTransport is the transport of one Raft instance. It receives through the group's sentry, and sends entries
// through its followers (follower_request.go, follower_pipeline.go). Snapshots have their own protocol (snapshot_send.go).
type instanceTransport struct {
	*sentry
	group    *Group
	instance *instance
	store    *logStore
}

// SetHeartbeatHandler also enables full reads of log entries. Raft calls it after its startup scan of the log, just
// before it starts running.
func (t *instanceTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.store.readAhead.running.Store(true)
	t.sentry.SetHeartbeatHandler(handle)
}

// InstallSnapshot sends the follower the checkpoint that snapshotStore.Open returned.
func (t *instanceTransport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, q *raft.InstallSnapshotRequest,
	a *raft.InstallSnapshotResponse, opened io.Reader) error {
	x, ok := opened.(*openCheckpoint)
	if !ok {
		return fmt.Errorf("a %T is not a checkpoint of this shard", opened)
	}
	<-t.instance.ready
	return t.group.sendSnapshot(t.instance, id, to, q, a, x)
}
