package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/reads"
)

// instance is one run of hashicorp/raft. Installing a snapshot requires Raft to release the log and the store, which it
// does only by shutting down. The Group then continues with a new instance and keeps all its other state.
type instance struct {
	raft    *raft.Raft
	fsm     *fsm
	store   *logStore
	judge   scriptJudge
	summary reads.Log                     // of the entries in store; empty without Options.Link
	direct  atomic.Pointer[directSession] // the latest session of direct commits, which may have ended
	pacer   *applyPacer                   // nil if entries are applied without throttling
	timers  raftTimers
	ready   chan struct{}   // closed once Group.running points to this instance
	context context.Context // cancelled when the instance is about to stop
	cancel  context.CancelFunc
	stopped atomic.Bool // Raft's state does not show that: a message that it is still handling makes it a follower again

	checkpoints     context.Context // ends with context, or earlier; that interrupts a checkpoint, and prevents new ones
	stopCheckpoints context.CancelFunc
}

// newInstance returns an instance that lacks only Raft.
func (g *Group) newInstance(pacer *applyPacer) (*instance, error) {
	o := &g.opts
	last, err := o.Log.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("last index of the log: %w", err)
	}
	i := &instance{pacer: pacer, ready: make(chan struct{})}
	i.context, i.cancel = context.WithCancel(context.Background())
	i.checkpoints, i.stopCheckpoints = context.WithCancel(i.context)
	i.store, i.fsm = newLogStore(g, i, last), newFSM(g, i)
	if pacer != nil {
		pacer.stopped = func() bool { return i.context.Err() != nil }
	}
	if o.Scripts != nil {
		i.judge.group, i.judge.instance = g, i
		o.Repair.Engine.Keys().LongScripts().Verdicts.Judge = &i.judge
	}
	g.beginSummary(i)
	return i, nil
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
	i, err := g.newInstance(pacer)
	if err != nil {
		return err
	}
	// If the replica has waited for an entry, that is why the previous instance stopped applying.
	waited, waiting := g.damage.awaitsEntry(), g.neededDamage() != nil
	if waiting {
		g.waitForEntry()
	}
	i.fsm.applyFailed = applyFailed && !waited || waiting || g.damage.halted.Load()
	if err := g.detectLogLoss(lossReason); err != nil {
		return err
	}
	config := o.raftConfig()
	config.NotifyCh = g.leaderChanges
	if g.abstention.isActive() || waiting {
		config.HeartbeatTimeout, config.ElectionTimeout = never, never
		i.timers.stopped = true
	}
	if err := bootstrap(o, config, i.store, snapshots); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	i.raft, err = raft.NewRaft(config, i.fsm, i.store, g.stable, snapshots, &instanceTransport{g.sentry, i})
	if err != nil {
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

// durableIndex returns the index of the last checkpoint, or 0 if there is none.
func (g *Group) durableIndex() uint64 {
	index, _, _, _, _ := g.opts.Engine.Durable()
	return index
}

// storedIndex returns the last index that Raft has stored, or 0 before Raft has started.
func (g *Group) storedIndex() uint64 {
	last, _, _ := g.logIndexes()
	return last
}

var errInstanceStopping = errors.New("the shard's Raft instance is being stopped")

// instanceTransport is the transport of one Raft instance. It receives through the group's sentry, and sends entries
// through its followers (follower_request.go, follower_pipeline.go). Snapshots have their own protocol (snapshot_send.go).
type instanceTransport struct {
	*sentry
	instance *instance
}

// SetHeartbeatHandler also enables full reads of log entries. Raft calls it after its startup scan of the log, just
// before it starts running.
func (t *instanceTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.instance.store.readAhead.running.Store(true)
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
