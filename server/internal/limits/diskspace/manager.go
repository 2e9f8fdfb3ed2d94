// Package diskspace observes a node's disk, publishes the governor's decision about it, and frees garbage as that decision
// demands. It never deletes keys. Package governor describes the policy.
//
//	usage.go, estimate.go  the usage that counts against the bound, and the size of the live data
//	filesystem.go          the free space of this node and of its followers
//	garbage*.go            the loop that frees garbage, and its three kinds of work
//	log.go                 the size and the truncation of the log
//	erase.go               COMPACT
package diskspace

import (
	"cmp"
	"log/slog"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/local"
)

// Node is what a Manager needs of its node.
type Node interface {
	// EvictionPolicy reports whether the node or a database has a policy that evicts, and whether that is in force.
	EvictionPolicy(*config.Values) (exists, inForce bool)
	// Replicated reports whether some local shard has another replica.
	Replicated() bool
}

// Replica is what a Manager needs of the node's other work on a shard. Checkpoints log their errors.
type Replica interface {
	// Checkpoint takes a checkpoint, or waits for the one in progress.
	Checkpoint() error
	// FreshCheckpoint takes a checkpoint that contains all entries that have been applied.
	FreshCheckpoint() error
	// StartCheckpoint starts a checkpoint in the background, unless one is running or the last one has failed.
	StartCheckpoint()
	// CheckpointsFail reports whether the last checkpoint has failed.
	CheckpointsFail() bool
	// CompactionsHeld reports whether compactions wait for the replay of the log.
	CompactionsHeld() bool
	// Evictable reports whether eviction can make room, the size of the data, and the part that it cannot free.
	Evictable() (evicts bool, total, kept int64)
}

// Options holds the dependencies of a Manager.
type Options struct {
	Config *config.Config
	Log    *slog.Logger
	// Planned is called after each poll of the usage has published a decision.
	Planned func()
	// LookupPolicy applies to the shards while no limit needs exact sizes.
	LookupPolicy keyspace.LookupPolicy
}

// Manager manages the disk space of one node.
type Manager struct {
	Options
	Shards  local.Set[*Shard]
	Reserve Reserve
	AOF     *aof.Log      // the node sets it before it opens a shard
	Polled  chan struct{} // signalled after each poll of WatchUsage, for eviction

	node       Node
	dir        string
	files      vfs.FS       // see Measure
	size       atomic.Int64 // of the volume, in bytes; 0 if unknown
	free       atomic.Int64 // of the volume, in bytes; -1 if unknown
	warnedFull bool         // CheckFull has logged that the disk is full

	planning    lock.Leaf // guards observation, and orders the decisions
	observation governor.Observation
	decision    atomic.Pointer[governor.Decision]

	sizingLog lock.Leaf // orders the changes of logLoad
	logLoad   atomic.Pointer[governor.LogLoad]
	idle      atomic.Bool // the log was idle when FreeGarbage last checked

	excessLog atomic.Int64  // copy of governor.Reclaimer.ExcessLog
	wake      chan struct{} // wakes FreeGarbage

	compactNow           chan struct{} // wakes ServeCompactions
	compactionsRequested atomic.Int64  // number of StartCompaction calls
	compactionsDone      atomic.Int64  // how many of them have been served
	compactionIncomplete atomic.Bool   // the last one has failed
}

// New returns a Manager whose decision has no limits.
func New(node Node, o Options) *Manager {
	mgr := &Manager{Options: o, node: node, Polled: make(chan struct{}, 1), wake: make(chan struct{}, 1), compactNow: make(chan struct{}, 1)}
	mgr.decision.Store(new(governor.Decision))
	mgr.logLoad.Store(new(governor.LogLoad))
	mgr.free.Store(-1)
	return mgr
}

// Shard is the state of one shard's disk space.
type Shard struct {
	*local.Shard
	mgr     *Manager
	replica Replica

	space             shardSpace
	followerSpace     followerSpace
	compactionBackoff compactionBackoff
	routineBackoff    routineBackoff
}

// NewShard returns the state of a shard that is opening. The caller adds it to Shards once it is open.
func (mgr *Manager) NewShard(shard *local.Shard, r Replica) *Shard {
	return &Shard{Shard: shard, mgr: mgr, replica: r}
}

// Decision returns the governor's current decision, which must not be modified.
func (mgr *Manager) Decision() *governor.Decision { return mgr.decision.Load() }

// plan renews a part of the observation, and publishes the decision that follows from it. renew must not take locks.
func (mgr *Manager) plan(renew func(o *governor.Observation)) *governor.Decision {
	mgr.planning.Lock()
	defer mgr.planning.Unlock()
	renew(&mgr.observation)
	d := governor.Plan(*mgr.Decision(), mgr.observation)
	mgr.decision.Store(&d)
	return &d
}

// Measure selects the volume that holds a directory, and determines its size. files is the file system of the log and the
// stores, or nil for the operating system's.
func (mgr *Manager) Measure(dir string, files vfs.FS) {
	mgr.dir, mgr.files = dir, files
	if _, _, err := mgr.measureVolume(); err != nil {
		mgr.Log.Warn("cannot determine the disk size: set maxdisk to evict keys before the disk is full", "dir", dir, "error", err)
	}
}

// measureVolume updates the size of the volume, and returns its free bytes, without the headroom. If a simulated file system
// has no size, the operating system's stands in for it, and exact is false.
func (mgr *Manager) measureVolume() (free int64, exact bool, err error) {
	u, err := cmp.Or(mgr.files, vfs.Default).GetDiskUsage(mgr.dir)
	if exact = err == nil; !exact && mgr.files != nil {
		u, err = vfs.Default.GetDiskUsage(mgr.dir)
	}
	if err != nil {
		return 0, false, err
	}
	mgr.size.Store(int64(u.TotalBytes))
	if exact {
		mgr.free.Store(int64(u.AvailBytes))
	}
	return int64(u.AvailBytes), exact, nil
}

// Free returns the free bytes of the volume as they were last measured.
func (mgr *Manager) Free() (bytes int64, known bool) {
	bytes = mgr.free.Load()
	return bytes, bytes >= 0
}

// Space returns the node's disk space as it was last measured, without the free space.
func (mgr *Manager) Space(v *config.Values) governor.Space {
	return governor.Space{Size: mgr.size.Load(), MaxDisk: v.MaxDisk}
}

// MeasureSpace returns the node's disk space, including the free space.
func (mgr *Manager) MeasureSpace(v *config.Values) governor.Space {
	free, _, err := mgr.measureVolume() // Measure has logged the error
	s := mgr.Space(v)
	if err == nil {
		s.Free, s.FreeKnown = free+mgr.Reserve.Headroom(), true
	}
	return s
}
