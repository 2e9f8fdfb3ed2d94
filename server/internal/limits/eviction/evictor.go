// Package eviction deletes keys to keep a node's data within its limits. Only a shard's leader evicts, through the log, and
// never under a [Policy] that has been replaced since the keys were chosen.
//
//	memory.go     maxmemory, with overflow no
//	disk.go       the disk bound
//	databases.go  the limits of databases
//	ceiling.go    the limits of the followers' nodes
//	shares.go     the parts that shards have of the limit of a database
//	sizes.go      the node's report for the placement of replicas
//	slots.go      the load and the size of each slot
//	feeds.go      the part of those limits that change feeds get
//	outlook.go    the hit rates to expect at other sizes
//	ranking.go    which databases and shards lose keys first
//	victims.go    the choice of keys
package eviction

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/slotstats"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/diskspace"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

// Node is what an Evictor needs of its node.
type Node interface {
	// ReleaseEndedHolds resumes the writes that no longer have to wait.
	ReleaseEndedHolds()
	// NewTask returns a task of the node's scheduler.
	NewTask(work.Kind) *work.Task
	// FailUnlessDamaged handles the error of a read.
	FailUnlessDamaged(error)
	// PolicyChanged divides the memory again. old is nil at startup.
	PolicyChanged(old, p *Policy)
	// DivideMemory adapts the shards' shares of the memory to their sizes.
	DivideMemory()
	// Neighbors returns the access to other nodes.
	Neighbors() Neighbors
}

// Neighbors describes the nodes of followers that also hold other shards. membership.Member implements it.
type Neighbors interface {
	NeighborUsage(ctx context.Context, shards []uint32) map[uint32][]control.Usage
	MaxNeighborShards(shard uint32) int
}

// Replica is what an Evictor needs of the node's other work on a shard.
type Replica interface {
	// StartCheckpoint starts a checkpoint in the background, unless one is running or the last one has failed.
	StartCheckpoint()
	// LimitsUpdated is called whenever the databases have been compared with their limits.
	LimitsUpdated()
}

// Options holds the dependencies of an Evictor.
type Options struct {
	Config   *config.Config
	Log      *slog.Logger
	Space    *diskspace.Manager
	Settings *Settings
	Activity *tick.Activity // changes of the shards' data
	// The numbers of evicted keys, in total and by database.
	Evicted   *atomic.Int64
	EvictedIn *local.RemovedKeys
}

// Evictor enforces the limits of one node.
type Evictor struct {
	Options
	Shards local.Set[*Shard]

	node            Node
	policy          atomic.Pointer[Policy]
	evictNow        chan struct{}      // wakes EvictForMemory
	databaseChanges chan chan struct{} // asks LimitDatabases to apply new settings, and to close the channel then
	logAllowance    atomic.Int64       // governor.LogAllowance of EvictForDisk
	memoryFullUntil atomic.Int64       // the uptime until which the node reports that its memory is full
	diskPressedAt   time.Duration      // see isDiskOverdue; only EvictForDisk uses it
	overLimit       overLimitTimer
	sizeRequests    chan sizeRequest // for MeasureShards
	remoteSizes     atomic.Pointer[remoteSizes]
	slotLoads       slotstats.Meter
}

// New returns an Evictor. SetPolicy must be called before a shard opens.
func New(node Node, o Options) *Evictor {
	return &Evictor{Options: o, node: node, evictNow: make(chan struct{}, 1), databaseChanges: make(chan chan struct{}), sizeRequests: make(chan sizeRequest)}
}

// Policy returns the policy in force.
func (ev *Evictor) Policy() *Policy { return ev.policy.Load() }

// Shard is the state of one shard's limits.
type Shard struct {
	*local.Shard
	MemoryJob local.Job // evicts from memory

	ev      *Evictor
	space   *diskspace.Shard
	replica Replica
	jobs    struct{ limitDatabase, measureDatabase, measureEvictable, logSettings local.Job }

	limits               atomic.Pointer[governor.MemoryLimits] // nil for the meta group
	usedAtDivision       atomic.Int64                          // the size of the data when limits was set
	lastCeiling          atomic.Pointer[shardCeiling]
	nothingToEvict       atomic.Bool // the last eviction for memory found no evictable key
	nothingToEvictOnDisk atomic.Bool // the last eviction for disk space found no evictable key
	wantsShelter         atomic.Bool // see WantsShelter
	spared               [keyspace.Databases]atomic.Pointer[sparedData]
	memoryChoosers       chooserSet // for MemoryJob
	databases            databaseLimits
	disk                 diskEviction
	evictable            evictableData
	requests             requestRate
	slots                slotSurvey
	outlook              outlookSurvey

	freeingWait    governor.FreeingWait // only EvictForMemory uses it
	freeingStalled atomic.Bool          // its last result
}

// NewShard returns the state of a shard that is opening. The caller adds it to Shards once it is open.
func (ev *Evictor) NewShard(space *diskspace.Shard, r Replica) *Shard {
	return &Shard{Shard: space.Shard, ev: ev, space: space, replica: r}
}

// Observe fills in the fields of s that concern limits and eviction. It runs for every write.
func (sh *Shard) Observe(d *governor.Decision, s *governor.Shard) {
	if limits := sh.limits.Load(); limits != nil { // the meta group has none
		c := sh.ceiling()
		m := c.LimitMemory(*limits)
		s.NoDataFits, s.OverMemoryLimit, s.NeighborFull = m.Bound < 0, sh.exceeds(m, m.Bound), c.DiskFull
	}
	if d.AboveHigh || s.OverMemoryLimit || s.NeighborFull {
		s.Now = process.Uptime()
		s.MayEvict, s.EvictsFromDisk = sh.mayEvict(), sh.evictsFromDisk()
		s.EvictsFromMemory = sh.mayEvict() && !sh.nothingToEvict.Load()
		s.Freeing = sh.awaitsFreeing()
	}
}

// DiskPressure returns the write pressure from keys that should have been evicted from the disk already.
func (sh *Shard) DiskPressure() float64 { return math.Float64frombits(sh.disk.lag.Load()) }

// DatabasePressure returns the write pressure from databases that grow beyond their limits faster than they are evicted.
func (sh *Shard) DatabasePressure() float64 { return math.Float64frombits(sh.databases.lag.Load()) }

// mayEvict reports whether the policy allows eviction and no import into the whole shard is in progress.
func (sh *Shard) mayEvict() bool {
	p := sh.ev.policy.Load()
	return p.Evicts && !p.inDoubt && !sh.Engine.Keys().Importing()
}

// errPolicyChanged reports that keys were not evicted, because the policy under which they were chosen has changed.
var errPolicyChanged = errors.New("the eviction policy has changed")

// proposeEviction deletes keys that were chosen under p through the log, and waits until the entry is applied. timed is
// true for the volatile policies, which evict only keys that have a TTL.
func (sh *Shard) proposeEviction(ctx context.Context, p *Policy, timed bool, keys []keyspace.Key) (err error) {
	settings := sh.Engine.Keys().DatabaseSettings() // before the check, so that Apply detects any later change
	if sh.ev.isOutdated(p) {
		return errPolicyChanged
	}
	start := command.FencedEvictArgs(timed, settings)
	removed := local.RemovedKeyCounter{ByDatabase: sh.ev.EvictedIn}
	b := &engine.Batch{Replies: &removed}
	args := map[int][][]byte{}
	if keys = sh.Engine.Keys().Unclaimed(keys); len(keys) == 0 {
		return errPolicyChanged
	}
	for _, k := range keys {
		if args[k.DB] == nil {
			args[k.DB] = slices.Clone(start)
		}
		args[k.DB] = append(args[k.DB], k.Key)
	}
	for db, a := range args {
		b.AddWrite(command.Lookup(a[0]), db, a)
		removed.Databases = append(removed.Databases, db)
	}
	err = sh.ProposeInBackground(ctx, b)
	sh.ev.Evicted.Add(removed.Keys)
	return err
}
