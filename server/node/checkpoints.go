package node

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
)

// checkpoints is what is known of the shard's checkpoints.
type checkpoints struct {
	Failing atomic.Bool // the last one failed

	mu struct {
		lock.Leaf
		running   int       // calls of checkpoint that wait for one
		requested bool      // one of them is for SAVE, BGSAVE or BGREWRITEAOF
		last      time.Time // the last that succeeded, or the start
		lastTook  time.Duration
		lastBegun time.Time
		lastErr   error
		writes    uint64 // applied index at the last one
		count     int64  // that succeeded
		failures  int64  // since the last that succeeded
	}
}

const (
	checkpointLook = 100 * time.Millisecond
	retryFailed    = 5 * time.Second
	replayBound    = 900 * time.Millisecond  // how long a restart may take to apply commands again
	replayColdly   = 1500 * time.Millisecond // the same with the cold data that they touch,
	replayAtLeast  = 400 * time.Millisecond  // but not so that checkpoints follow one another for it
	dirtyDefault   = 512 << 20               // dirty bytes that call for a checkpoint where maxmemory is no bound
)

// keepCheckpoints takes a checkpoint of a shard when one is due. That is when much is dirty, the log is long, time has
// passed, or a segment of the log is kept by this shard alone.
func (n *Node) keepCheckpoints(ctx context.Context) {
	for range Every(ctx, checkpointLook, n.checkNow) {
		hurry := n.Disk.overSince.Load() != 0 && !n.Disk.Full.Load() // writes wait for a compaction
		pinned := n.pinningShards()
		for _, sh := range n.All() {
			sh.setBrake()
			if sh.isUnchanged() {
				continue
			}
			hurry = hurry || sh.Engine.Keys().Pressure() != keyspace.Easy || sh.Engine.Store().Busy() || sh.hurriesCheckpoints()
			if !sh.Runs(jobCheckpoint) && sh.checkpointDue(time.Now(), slices.Contains(pinned, uint64(sh.ID))) {
				sh.start(jobCheckpoint, func(context.Context) {
					// The error is kept for LASTSAVE and INFO, and logged.
					if sh.checkpoint() == nil {
						sh.unpin()
					}
				})
			}
		}
		n.hurry.Store(hurry)
	}
}

// isUnchanged returns whether nothing was applied since the last check, so that this one can be skipped. Now and then it returns false anyway.
func (sh *Shard) isUnchanged() bool {
	l := &sh.lastCheck
	applied := sh.Engine.AppliedIndex()
	if applied != l.applied || sh.Engine.Keys().Pressure() != keyspace.Easy {
		l.applied, l.skipped = applied, 0
		return false
	}
	l.skipped = (l.skipped + 1) % quietLooks
	return l.skipped != 0
}

// quietLooks is how many looks at a quiet shard are one.
const quietLooks = 5

// lastCheck is the state of a shard when keepCheckpoints last checked it.
type lastCheck struct {
	applied uint64
	skipped int
}

// pinnedFactor is how many times checkpoint-log-bytes of files may be kept for a quiet shard's last entries.
const pinnedFactor = 4

// wantCheckpoint wakes keepCheckpoints.
func (n *Node) wantCheckpoint() {
	select {
	case n.checkNow <- struct{}{}:
	default:
	}
}

// checkpointDue says whether a checkpoint is to be taken; pinned: files of the log are kept for this shard alone.
func (sh *Shard) checkpointDue(now time.Time, pinned bool) bool {
	v := sh.Node.config.Load()
	c := &sh.Checkpoints
	c.mu.Lock()
	last, begun, failed, writes := c.mu.last, c.mu.lastBegun, c.mu.lastErr != nil, c.mu.writes
	c.mu.Unlock()
	if failed && now.Sub(begun) < retryFailed || sh.Engine.Behind() {
		return false
	}
	if failed {
		return true
	}
	keys := sh.Engine.Keys()
	s := keys.Stats()
	if sh.Engine.Store().Busy() && keys.Pressure() != keyspace.Hard {
		return false
	}
	limit := int64(dirtyDefault)
	if s.Budget > 0 {
		limit = s.Budget / 4
	}
	applied := sh.Engine.AppliedIndex()
	switch {
	case s.DirtyBytes > limit:
	case keys.Pressure() != keyspace.Easy && s.DirtyBytes > limit/4:
	case sh.Node.policy.Load().whole && s.Budget > 0 && s.Tombstones > limit/4: // of evicted keys: it takes them away
	case sh.replayTooLong():
	case applied > writes && sh.Group.LogSinceCheckpoint() > sh.Node.checkpointLog(v):
	case saveDue(v.Save, s.DirtyKeys, now.Sub(last)):
	case applied > writes && v.CheckpointInterval > 0 && now.Sub(last) > v.CheckpointInterval:
	case pinned:
	default:
		return false
	}
	return true
}

// saveDue says whether one of the save lines calls for a checkpoint: so many keys changed, so long since the last one.
func saveDue(points []config.SavePoint, changed int64, since time.Duration) bool {
	return slices.ContainsFunc(points, func(p config.SavePoint) bool {
		return changed >= p.Changes && since >= time.Duration(p.Seconds)*time.Second
	})
}

// replayTooLong says whether a restart would replay for too long.
func (sh *Shard) replayTooLong() bool {
	commands, all := sh.Engine.ReplayCost()
	return commands > replayBound || commands > replayAtLeast && all > replayColdly
}

// hurriesCheckpoints says whether writes have outrun checkpoints so far that these must not rest any more.
func (sh *Shard) hurriesCheckpoints() bool {
	commands, _ := sh.Engine.ReplayCost()
	return commands > hurriedReplay
}

// errSaving reports that a checkpoint is under way.
var errSaving = errors.New("a checkpoint is under way")

// begin records that a checkpoint begins. One that a client has requested is refused while another requested one is running.
func (c *checkpoints) begin(now time.Time, requested bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.requested && requested {
		return errSaving
	}
	c.mu.running++
	c.mu.requested = c.mu.requested || requested
	c.mu.lastBegun = now
	return nil
}

// abandon takes back the begin of a requested checkpoint.
func (c *checkpoints) abandon() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.running--
	c.mu.requested = false
}

// checkpointKind is the reason for a checkpoint.
type checkpointKind int

const (
	anyCheckpoint       checkpointKind = iota // one that is already running is good enough
	freshCheckpoint                           // it must contain all entries that have been applied
	requestedCheckpoint                       // a fresh one, for a client
)

// checkpoint takes a checkpoint, or waits for the one under way.
func (sh *Shard) checkpoint() error { return sh.beginAndRunCheckpoint(anyCheckpoint) }

// freshCheckpoint takes a checkpoint that contains all entries that have been applied.
func (sh *Shard) freshCheckpoint() error { return sh.beginAndRunCheckpoint(freshCheckpoint) }

func (sh *Shard) beginAndRunCheckpoint(kind checkpointKind) error {
	begun := time.Now()
	if err := sh.Checkpoints.begin(begun, false); err != nil {
		return err
	}
	return sh.runCheckpoint(begun, kind)
}

// Checkpoint takes one of every shard.
func (n *Node) Checkpoint() (err error) {
	n.Each(func(sh *Shard) { err = errors.Join(err, sh.checkpoint()) })
	return err
}

// checkpointing says whether a checkpoint of a shard is under way.
func (n *Node) checkpointing() bool {
	return slices.ContainsFunc(n.Local(), func(sh *Shard) bool { return sh.Engine.Keys().Checkpointing() })
}

// StartCheckpoint begins a checkpoint of every shard, which run then takes. It fails until the run of an earlier call has ended.
// If an automatic checkpoint is in progress, run waits for it and takes another.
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

func (sh *Shard) runCheckpoint(begun time.Time, kind checkpointKind) error {
	n, c := sh.Node, &sh.Checkpoints
	if err := sh.Engine.Settle(); err != nil { // or else Apply would rest for as long
		n.Fatal(err)
	}
	writes := sh.Engine.AppliedIndex()
	err := sh.Group.Checkpoint()
	durable, _, _, _, _ := sh.Engine.Durable()
	if err == nil && durable < writes && kind != anyCheckpoint { // the call has joined an older checkpoint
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
		c.mu.last, c.mu.writes = time.Now(), writes
		c.mu.count++
		c.mu.failures = 0
	}
	took := c.mu.lastTook
	c.mu.Unlock()
	n.Delayed(EventCheckpoint, took)
	if errors.Is(err, raftfsm.ErrBehind) { // nothing is wrong, and it will be tried again
		n.log.Debug("checkpoint put off", "shard", sh.ID, "error", err)
		return err
	}
	if failed := c.Failing.Swap(err != nil); failed && err == nil {
		n.log.Info("checkpoints succeed again: writes are taken", "shard", sh.ID, "index", writes, "took", took)
	}
	if err != nil {
		n.log.Error("checkpoint failed: the log still holds everything, but it grows, and writes are refused until one succeeds (stop-writes-on-bgsave-error); free disk space, or see the error", "shard", sh.ID, "error", err)
	} else {
		n.log.Debug("checkpoint", "shard", sh.ID, "index", writes, "took", took)
	}
	return err
}

// checkpointFigures is what INFO shows of the shards' checkpoints: one that is under way, the oldest of the last ones, and
// how the last of each ended.
type checkpointFigures struct {
	Running, Failed bool
	Begun, Last     time.Time
	Took            time.Duration
	Count, Failures int64
}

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
