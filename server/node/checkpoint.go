package node

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// checkpoints tracks the status of a shard's checkpoints.
type checkpoints struct {
	Failing    atomic.Bool // the last checkpoint failed
	committing atomic.Bool // a checkpoint is being written; see yieldToCheckpoint

	mu struct {
		lock.Leaf
		running   int       // number of callers that are waiting for a checkpoint
		requested bool      // one of them is SAVE, BGSAVE or BGREWRITEAOF
		last      time.Time // end of the last successful checkpoint, or when the shard was opened
		lastTook  time.Duration
		lastBegun time.Time
		lastErr   error
		lastIndex uint64 // index that the last successful checkpoint covers
		count     int64  // successful checkpoints
		failures  int64  // failures since the last success
	}
}

const (
	checkpointPollInterval = 100 * time.Millisecond
	checkpointRetryDelay   = 5 * time.Second
)

// scheduleCheckpoints starts the checkpoints that are due (see checkpointDue), and updates the pace of background work,
// until ctx ends.
func (n *Node) scheduleCheckpoints(ctx context.Context) {
	for range background.Every(ctx, checkpointPollInterval, n.checkNow) {
		hurry, pinned := false, n.space.PinningShards()
		for _, sh := range n.All() {
			if sh.skipIdleCheck() {
				continue
			}
			sh.sublevels.Store(int64(sh.Engine.Store().Sublevels()))
			hurry = hurry || sh.sublevels.Load() >= governor.ThrottleSublevels || sh.checkpointIsUrgent()
			if !sh.Runs(jobCheckpoint) && sh.checkpointDue(time.Now(), slices.Contains(pinned, uint64(sh.ID))) {
				sh.startJob(jobCheckpoint, func(context.Context) {
					// runCheckpoint logs the error and records it for LASTSAVE and INFO.
					if sh.checkpoint() == nil {
						sh.space.UnpinSegments()
					}
				})
			}
		}
		n.pacer.urgency.set(urgentBacklog, hurry)
	}
}

// skipIdleCheck reports whether scheduleCheckpoints can skip the shard, because it has applied nothing since the last
// poll and is not short of memory. It records the poll.
func (sh *Shard) skipIdleCheck() bool {
	l := &sh.lastCheck
	applied := sh.Engine.AppliedIndex()
	if applied != l.applied || sh.Engine.Keys().Pressure() != keyspace.Easy {
		l.applied, l.skipped = applied, 0
		return false
	}
	l.skipped = (l.skipped + 1) % idleCheckPeriod
	return l.skipped != 0
}

// An idle shard is still checked on every idleCheckPeriod-th poll.
const idleCheckPeriod = 5

// lastCheck is the state of a shard when scheduleCheckpoints last polled it.
type lastCheck struct {
	applied uint64
	skipped int
}

// wakeCheckpointer wakes scheduleCheckpoints.
func (n *Node) wakeCheckpointer() { background.Signal(n.checkNow) }

// checkpointDue reports whether the shard needs a checkpoint, because the last one failed or the governor asks for one.
// pinned reports whether the shard's old entries keep too many log segments on disk.
func (sh *Shard) checkpointDue(now time.Time, pinned bool) bool {
	v := sh.Node.config.Load()
	c := &sh.Checkpoints
	c.mu.Lock()
	last, begun, failed, writes := c.mu.last, c.mu.lastBegun, c.mu.lastErr != nil, c.mu.lastIndex
	c.mu.Unlock()
	if failed && now.Sub(begun) < checkpointRetryDelay || sh.Engine.Behind() {
		return false
	}
	if failed || writes < sh.scripts.undoneAt.Load() { // or a restart would run and undo that script again
		return true
	}
	keys := sh.Engine.Keys()
	s := keys.Stats()
	o := governor.Unsaved{
		StoreBusy:   sh.Engine.Store().Busy(),
		Budget:      s.Budget,
		Dirty:       s.DirtyBytes,
		Tombstones:  s.Tombstones,
		Spilled:     s.Spilled > 0,
		AllInMemory: sh.Node.evictor.Policy().AllInMemory,
		MaxLog:      sh.Node.space.CheckpointLogBytes(v),
		Scheduled:   saveDue(v.Save, s.DirtyKeys, now.Sub(last)),
		PinsLog:     pinned,
	}
	o.Importing = keys.Ownership().Any(keyspace.Importing)
	o.DroppedKeys, o.SinceCheckpoint = keys.DroppedKeys(), now.Sub(last)
	pressure := keys.Pressure()
	o.OverBudget, o.FrontOverflows = pressure != keyspace.Easy, pressure == keyspace.Hard
	o.ReplayTime, o.ColdReplayTime = sh.Engine.ReplayCost()
	if sh.Engine.AppliedIndex() > writes {
		if sh.Search != nil {
			o.IndexingWork = sh.Search.WorkSinceCheckpoint()
		}
		o.Log = sh.Group.LogSinceCheckpoint()
		o.OnlyMetadata = sh.ID == metadata.MetaGroup && sh.Group.IsSoleVoter() && !sh.Node.space.Decision().Full
		o.Scheduled = o.Scheduled || v.CheckpointInterval > 0 && now.Sub(last) > v.CheckpointInterval
	}
	return o.CheckpointDue()
}

// saveDue reports whether a save directive calls for a checkpoint, given the number of changed keys and the time since
// the last checkpoint.
func saveDue(points []config.SavePoint, changed int64, since time.Duration) bool {
	return slices.ContainsFunc(points, func(p config.SavePoint) bool {
		return changed >= p.Changes && since >= time.Duration(p.Seconds)*time.Second
	})
}

// checkpointIsUrgent reports whether writes have outrun checkpoints so far that checkpoints must run unpaced.
func (sh *Shard) checkpointIsUrgent() bool {
	commands, _ := sh.Engine.ReplayCost()
	return commands > governor.UrgentReplayTime || sh.Engine.AwaitsCheckpoint()
}

// errCheckpointInProgress is returned when a client requests a checkpoint while another requested one is running.
var errCheckpointInProgress = errors.New("a checkpoint is already in progress")

// begin records the start of a checkpoint. requested is true if a client asked for it; only one such checkpoint may run
// at a time.
func (c *checkpoints) begin(now time.Time, requested bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.requested && requested {
		return errCheckpointInProgress
	}
	c.mu.running++
	c.mu.requested = c.mu.requested || requested
	c.mu.lastBegun = now
	return nil
}

// abandon undoes begin for a requested checkpoint that will not run.
func (c *checkpoints) abandon() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.running--
	c.mu.requested = false
}

// checkpointKind specifies the requirements on a checkpoint.
type checkpointKind int

const (
	anyCheckpoint       checkpointKind = iota // joining a running checkpoint is sufficient
	freshCheckpoint                           // must contain all entries applied so far
	requestedCheckpoint                       // a fresh checkpoint that a client requested
)

// checkpoint takes a checkpoint, or waits for the one in progress.
func (sh *Shard) checkpoint() error { return sh.beginAndRunCheckpoint(anyCheckpoint) }

// freshCheckpoint takes a checkpoint that contains all entries that have been applied.
func (sh *Shard) freshCheckpoint() error { return sh.beginAndRunCheckpoint(freshCheckpoint) }

// beginAndRunCheckpoint takes a checkpoint that no client requested, and waits for it.
func (sh *Shard) beginAndRunCheckpoint(kind checkpointKind) error {
	begun := time.Now()
	if err := sh.Checkpoints.begin(begun, false); err != nil {
		return err
	}
	return sh.runCheckpoint(begun, kind)
}

// Checkpoint checkpoints every shard and waits for the results.
func (n *Node) Checkpoint() (err error) {
	n.pacer.requestedCheckpoints.Add(1)
	defer n.pacer.requestedCheckpoints.Add(-1)
	n.Each(func(sh *Shard) { err = errors.Join(err, sh.checkpoint()) })
	return err
}

// StartCheckpoint reserves a client-requested checkpoint of every shard, and returns the function that takes them. It
// fails until the run function of the previous call has returned. If an automatic checkpoint is in progress, run waits
// for it and takes another.
func (n *Node) StartCheckpoint() (run func() error, err error) {
	begun := time.Now()
	local := n.Local()
	for i, sh := range local {
		if err := sh.Checkpoints.begin(begun, true); err != nil {
			for _, other := range local[:i] {
				other.Checkpoints.abandon()
			}
			return nil, err
		}
	}
	return func() (err error) {
		n.pacer.requestedCheckpoints.Add(1)
		defer n.pacer.requestedCheckpoints.Add(-1)
		for _, sh := range local {
			if !sh.Use() {
				sh.Checkpoints.abandon()
				continue
			}
			err = errors.Join(err, sh.runCheckpoint(begun, requestedCheckpoint))
			sh.Unuse()
		}
		return err
	}, nil
}

// runCheckpoint takes a checkpoint for which checkpoints.begin has been called, and records and logs the result. It
// first applies the startup backlog. raftfsm.ErrBehind is returned, but does not count as a failure.
func (sh *Shard) runCheckpoint(begun time.Time, kind checkpointKind) error {
	n, c := sh.Node, &sh.Checkpoints
	if err := sh.Engine.Settle(); err != nil { // otherwise the checkpoint would block Apply while the backlog is applied
		n.Fatal(err)
	}
	writes := sh.Engine.AppliedIndex()
	err := sh.Group.Checkpoint()
	durable, _, _, _, _ := sh.Engine.Durable()
	if err == nil && durable < writes && kind != anyCheckpoint { // the call joined an older checkpoint
		err = sh.Group.Checkpoint()
		durable, _, _, _, _ = sh.Engine.Durable()
	}
	writes = min(writes, durable)
	c.mu.Lock()
	c.mu.running--
	c.mu.requested = c.mu.requested && kind != requestedCheckpoint
	if !errors.Is(err, raftfsm.ErrBehind) {
		c.mu.lastErr = err
		c.mu.failures++
	}
	c.mu.lastTook = time.Since(begun)
	if err == nil {
		c.mu.last, c.mu.lastIndex = time.Now(), writes
		c.mu.count++
		c.mu.failures = 0
	}
	took := c.mu.lastTook
	c.mu.Unlock()
	n.Delayed(EventCheckpoint, took)
	if errors.Is(err, raftfsm.ErrBehind) { // not a failure; the checkpoint is retried later
		n.log.Debug("checkpoint postponed", "shard", sh.ID, "error", err)
		return err
	}
	if failed := c.Failing.Swap(err != nil); failed && err == nil {
		n.log.Info("checkpoints succeed again: writes are accepted", "shard", sh.ID, "index", writes, "took", took)
	}
	if err != nil {
		n.log.Error("checkpoint failed: no data is lost, but the log keeps growing, and writes are refused until one succeeds (stop-writes-on-bgsave-error); free disk space, or fix the reported error", "shard", sh.ID, "error", err)
	} else {
		n.log.Debug("checkpoint", "shard", sh.ID, "index", writes, "took", took)
	}
	return err
}

// checkpointFigures aggregates the checkpoint status of all shards for INFO. Times are the oldest of any shard, Took and
// Failures the maximum, and Count the sum.
type checkpointFigures struct {
	Running, Failed bool
	Begun, Last     time.Time
	Took            time.Duration
	Count, Failures int64
}

// CheckpointFigures returns the aggregated checkpoint status of the node's shards.
func (n *Node) CheckpointFigures() (f checkpointFigures) {
	for _, sh := range n.Local() {
		c := &sh.Checkpoints
		c.mu.Lock()
		if c.mu.running > 0 && (!f.Running || c.mu.lastBegun.Before(f.Begun)) {
			f.Running, f.Begun = true, c.mu.lastBegun
		}
		if f.Last.IsZero() || c.mu.last.Before(f.Last) {
			f.Last = c.mu.last
		}
		f.Failed = f.Failed || c.mu.lastErr != nil
		f.Took = max(f.Took, c.mu.lastTook)
		f.Count += c.mu.count
		f.Failures = max(f.Failures, c.mu.failures)
		c.mu.Unlock()
	}
	return f
}
