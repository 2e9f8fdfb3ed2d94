package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// Group is this node's replica of one shard. It is safe for concurrent use.
type Group struct {
	opts          Options
	running       atomic.Pointer[instance] // the current Raft instance; never nil once Open has returned
	leaderChanges chan bool                // Raft's NotifyCh; any value makes watchLeadership check again
	pins          logPins                  // of the checkpoints that are being sent; those of followers that catch up are in their progress
	archive       atomic.Pointer[archivePin]
	copyBegun     atomic.Int64 // uptime when the latest snapshot or repair began to arrive
	backupPins    backupPins
	retainedBytes atomic.Int64 // bytes of log below the last checkpoint
	inFlight      *inFlight
	gate          gate
	clock         *slewedClock
	filter        keyFilter
	proposeMu     lock.Mutex[proposeLock] // held while a batch is registered and queued in the gate
	sentry        *sentry
	stable        raft.StableStore // Options.Stable as Raft uses it
	followers     *followerSet
	confirmer     *confirmer
	lease         *leaseHolder   // nil without Options.LeaseReads
	readClient    *readClient    // nil without Options.Link
	readServer    *readServer    // likewise
	stalls        *stallDetector // likewise
	lossGuard     *lossGuard

	damage         damageState
	abstention     abstention
	repairBytes    atomic.Int64 // see RepairBytes
	repairSessions atomic.Int32 // repairs of other replicas for which this one is a source

	rolledBack atomic.Bool // checkLeaderEntry has called Fatal
	elections  electionTimes
	watch      leaderWatch
	campaign   campaign

	// barrierTerm is the latest term in which this replica, as leader, has applied a Barrier; 0 before the first.
	barrierTerm  atomic.Uint64
	futures      chan watchedFuture // from runReaper to awaitFutures
	wakeReaper   chan struct{}
	closing      <-chan struct{} // context.Done()
	stop         chan struct{}   // closed once Raft has stopped
	goroutines   sync.WaitGroup
	context      context.Context // cancelled when Close begins
	cancel       context.CancelFunc
	receiveSlot  receiveSlot
	files        fileCopyState
	isCopying    atomic.Bool // a snapshot or the files of a store are arriving
	needs        needTracker
	lag          lagTimer
	exports      atomic.Pointer[exportScope]
	restartMu    lock.Mutex[restartLock] // held while the running instance is replaced, and by Close
	tasks        sync.WaitGroup          // goroutines that receive snapshots, transfer leadership, restart Raft or prefetch the log
	holds        holdState
	transferSlot chan struct{} // semaphore; held during a leadership transfer and until its TimeoutNow returns
	closeOnce    sync.Once
	closeErr     error

	checkpoint atomic.Pointer[sharedCheckpoint] // in progress, or nil
	serving    struct {
		lock.Leaf
		changed broadcast // whenever CanRead may have changed
	}
}

// newGroup returns a group that has not started. The options must have their defaults.
func newGroup(o Options) *Group {
	g := &Group{
		opts:          o,
		leaderChanges: make(chan bool, 16),
		inFlight:      newInFlight(o.MaxInFlight),
		clock:         newSlewedClock(o.Clock, o.WallShift, o.NodeClock),
		futures:       make(chan watchedFuture, o.MaxInFlight),
		transferSlot:  make(chan struct{}, 1),
		stop:          make(chan struct{}),
	}
	g.clock.skipped, g.clock.applied = o.SkippedTime, o.Engine.Clock
	if o.ClockResets != nil {
		g.clock.resets = o.ClockResets
		g.clock.seenResets.Store(o.ClockResets())
	}
	if o.ClockCorrections != nil {
		g.clock.useOffsets(o.ClockCorrections, g.readLogTail())
	}
	g.wakeReaper = g.inFlight.wakeReaper
	g.damage.wakeRepair, g.damage.wakeHandover = make(chan struct{}, 1), make(chan struct{}, 1)
	g.gate.submit, g.gate.now = g.submitToRaft, o.Uptime
	g.context, g.cancel = context.WithCancel(context.Background())
	g.closing = g.context.Done()
	g.renewExports()
	g.sentry = newSentry(g)
	g.followers = newFollowerSet(g)
	g.confirmer = newConfirmer(g)
	g.followers.confirmer = g.confirmer
	g.stable = guardedStable{o.Stable, g}
	g.lossGuard = &lossGuard{group: g, indexes: g.logIndexes}
	return g
}

// Open starts the replica. It reconciles the log with the store (group_open.go), bootstraps the group if it is new, and
// starts Raft. A sole voter starts an election immediately. Open does not wait for a leader; see WaitReady.
func Open(o Options) (*Group, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	g := newGroup(o)
	storedPromise, err := g.setUpLeases()
	if err == nil && o.Repair != nil {
		err = errors.Join(g.loadAbstention(), g.loadDamage())
	}
	g.watchLog()
	g.setUpReads()
	g.setUpWatch()
	g.sentry.goroutines.Go(g.sentry.receiveLoop)
	if err == nil && o.TakeOver {
		err = takeOver(&g.opts, raft.Server{ID: o.ID, Address: o.Transport.LocalAddr()})
	}
	if err == nil {
		err = g.startInstance(false, nil)
	}
	if err != nil {
		_ = g.sentry.close()
		return nil, fmt.Errorf("shard %d: %w", o.Group, err)
	}
	g.goroutines.Go(func() { g.watchLeadership(g.leaderChanges) })
	g.goroutines.Go(g.followers.logSync.run)
	g.goroutines.Go(g.watchLeader)
	g.goroutines.Go(g.runReaper)
	g.goroutines.Go(g.awaitFutures)
	if o.Link != nil {
		g.goroutines.Go(g.readClient.run)
		g.goroutines.Go(g.readServer.run)
		g.goroutines.Go(g.stalls.run)
	}
	if storedPromise > g.sentry.promises.duration {
		g.goroutines.Go(func() { g.lowerStoredPromise(storedPromise) })
	}
	if o.Repair != nil {
		g.tasks.Go(g.runRepairs)
		g.tasks.Go(g.runHandovers)
	}
	if cause := g.neededDamage(); cause != nil && g.hasOnlyLog() {
		return nil, errors.Join(fmt.Errorf("%w; %w", cause, ErrNeedsRepair), g.Close(context.Background()))
	}
	if g.damage.entries.log != nil {
		g.tasks.Go(g.runLogRepairs)
	}
	sole := g.IsSoleVoter()
	g.lossGuard.logStartupLoss(sole)
	if sole {
		g.trustSoleVoter()
		g.sentry.promises.discard()
		g.goroutines.Go(g.electSelfNow)
	}
	return g, nil
}

// Now returns the shard's steady time in milliseconds, at which an entry proposed now would run. It is never behind an
// applied entry, ignores steps of the wall clock (clock.go), and goes backward only when a reset or a correction is applied.
func (g *Group) Now() int64 { return g.clock.millis() }

// WaitReady blocks until CanRead is true. It fails if the group closes or ctx ends first.
func (g *Group) WaitReady(ctx context.Context) error {
	for {
		changed := g.servingChanged()
		if g.CanRead() {
			return nil
		}
		if failure := g.damage.fatal.Load(); failure != nil {
			return *failure
		}
		select {
		case <-changed:
		case <-g.closing:
			return ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("wait for shard %d to become ready: %w", g.opts.Group, context.Cause(ctx))
		}
	}
}

// Close stops the group. It rejects new proposals and waits for Raft to resolve those in flight; a leader without a
// quorum fails them when its lease expires. It then stops Raft and the transport, fails the remaining proposals with
// ErrIndeterminate, and waits for all goroutines. It takes no checkpoint. If ctx ends while proposals are in flight,
// Close still shuts down, and returns an error. Further calls return the result of the first.
func (g *Group) Close(ctx context.Context) error {
	g.closeOnce.Do(func() { g.closeErr = g.close(ctx) })
	return g.closeErr
}

// close implements Close, and runs only once.
func (g *Group) close(ctx context.Context) error {
	g.cancel()
	defer g.tasks.Wait()
	g.restartMu.Lock() // wait for a snapshot install to finish or abort
	defer g.restartMu.Unlock()
	directEnded, _ := g.gate.suspendDirect()
	g.inFlight.close()
	wakeUp(g.wakeReaper)
	drained := g.inFlight.waitEmpty(ctx)
	var err error
	if drained != nil {
		err = fmt.Errorf("shard %d: closed before Raft answered every proposal: %w", g.opts.Group, drained)
	}
	i := g.running.Load()
	g.confirmer.close()
	stopped := i.stop()
	if e := g.sentry.close(); e != nil { // fails the RPCs that Raft is waiting for
		err = errors.Join(err, fmt.Errorf("shard %d: close the transport: %w", g.opts.Group, e))
	}
	if e := stopped.Error(); e != nil {
		err = errors.Join(err, fmt.Errorf("shard %d: stop Raft: %w", g.opts.Group, e))
	}
	g.followers.logSync.close()
	g.confirmer.goroutines.Wait() // the probes end with the transport
	close(g.stop)
	g.failRemaining(fmt.Errorf("%w: %w", ErrIndeterminate, ErrClosed))
	g.goroutines.Wait()
	<-directEnded
	return err
}
