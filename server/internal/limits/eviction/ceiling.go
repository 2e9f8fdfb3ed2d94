package eviction

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/diskspace"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// shardCeiling holds the limits that a leader enforces for the nodes of its followers. It is immutable.
type shardCeiling struct {
	governor.Ceiling
	feedNeighbors [][]uint32   // see FeedNeighbors
	fullNeighbors []neighborID // see governor.Neighbor.HasRoom

	// It lapses at an uptime, or earlier if the configuration or the shard's slots change.
	expiresAt time.Duration
	config    *config.Values
	slots     *keyspace.Ownership
}

var noCeiling shardCeiling

// neighborID identifies a neighbor until it gains or loses a replica.
type neighborID struct {
	node     metadata.NodeID
	replicas int
}

// ceiling returns the ceiling that is in force.
func (sh *Shard) ceiling() *shardCeiling {
	ev, c := sh.ev, sh.lastCeiling.Load()
	if c == nil || c.config != ev.Config.Load() || c.slots != sh.Engine.Keys().Ownership() || process.Uptime() > c.expiresAt {
		return &noCeiling
	}
	return c
}

// FeedNeighbors lists the shards of each other node on which the shard's feeds must stay within the node's quota.
func (sh *Shard) FeedNeighbors() [][]uint32 { return sh.ceiling().feedNeighbors }

// sizeForCeiling returns the disk space of the shard's live data.
func (sh *Shard) sizeForCeiling(e *diskspace.Estimate) float64 {
	keys := sh.Engine.Keys()
	var data int64
	for _, s := range keys.DatabaseSizes() {
		data += s.Bytes
	}
	return governor.PlausibleDiskSize(e.Project(keys.Growth()), data, e.SearchRatio)
}

// ceilingDebt returns the result of governor.Ceiling.DiskDebt for the shard.
func (sh *Shard) ceilingDebt(e *diskEviction) (bytes, pressure float64) {
	c := sh.ceiling()
	if c.Disk == 0 || !sh.Use() {
		return 0, 0
	}
	defer sh.Unuse()
	return c.DiskDebt(e.debt, sh.sizeForCeiling(e.estimate), e.added)
}

// ReportUsage implements control.Options.Usage. It omits the replicas whose size is in doubt.
func (ev *Evictor) ReportUsage() control.Usage {
	u := control.Usage{DiskLimit: ev.Space.Decision().Bound, Log: ev.logAllowance.Load(), Replicas: map[uint32]control.ReplicaUsage{}}
	u.MemoryHasRoom = process.Uptime() >= time.Duration(ev.memoryFullUntil.Load())
	ev.Shards.Each(func(sh *Shard) {
		keys := sh.Engine.Keys()
		_, leader := sh.Group.Leader()
		if leader == "" || !sh.Group.IsCurrent() || sh.Engine.Behind() || keys.Freeing() || keys.Ownership().Any(keyspace.Importing) {
			return
		}
		r := control.ReplicaUsage{Memory: keys.Used()}
		if ev.policy.Load().Evicts {
			r.FeedMemory = sh.evictable.feeds.Load()
		}
		if e := sh.space.Estimate(); e != nil {
			r.Disk, r.FeedDisk = int64(sh.sizeForCeiling(e)), int64(float64(r.FeedMemory)*e.DiskPerByte())
		}
		jobs := sh.jobShare(ev.policy.Load())
		r.JobMemory, r.JobDisk = int64(jobs*float64(r.Memory)), int64(jobs*float64(r.Disk))
		u.MemoryLimit, u.Replicas[sh.ID] = sh.limits.Load().Node, r
	})
	return u
}

// RenewCeilings keeps the ceilings of the shards that the node leads up to date, until ctx ends.
func (ev *Evictor) RenewCeilings(ctx context.Context) {
	for range background.Every(ctx, governor.CeilingPoll, nil) {
		next := map[uint32]*shardCeiling{}
		ev.Shards.Each(func(sh *Shard) {
			if sh.Group.CanRead() && (sh.limits.Load().Node > 0 || ev.Space.Decision().Bound > 0) {
				next[sh.ID] = &shardCeiling{expiresAt: process.Uptime() + governor.MaxCeilingAge, config: ev.Config.Load(), slots: sh.Engine.Keys().Ownership()}
			}
		})
		request, cancel := context.WithTimeout(ctx, governor.CeilingTimeout)
		reports := ev.node.Neighbors().NeighborUsage(request, slices.Collect(maps.Keys(next)))
		cancel()
		var own control.Usage
		if len(reports) > 0 {
			own = ev.ReportUsage()
		}
		for _, sh := range ev.Shards.Local() {
			if _, current := own.Replicas[sh.ID]; !current || len(reports[sh.ID]) == 0 {
				sh.lastCeiling.Store(nil)
				continue
			}
			previous := cmp.Or(sh.lastCeiling.Load(), &noCeiling)
			for _, neighbor := range reports[sh.ID] {
				next[sh.ID].fit(sh.ID, own, neighbor, previous)
			}
			sh.lastCeiling.Store(next[sh.ID])
		}
	}
}

// fit lowers a new ceiling to fit one neighbor.
func (c *shardCeiling) fit(shard uint32, own, neighbor control.Usage, previous *shardCeiling) {
	memory, disk := governor.Neighbor{Limit: neighbor.MemoryLimit}, governor.Neighbor{Limit: neighbor.DiskLimit, Log: neighbor.Log}
	for id, r := range neighbor.Replicas {
		if id != shard {
			memory.Others = append(memory.Others, governor.Size{Total: r.Memory, Feeds: r.FeedMemory, Jobs: r.JobMemory})
			disk.Others = append(disk.Others, governor.Size{Total: r.Disk, Feeds: r.FeedDisk, Jobs: r.JobDisk})
		}
	}
	r := own.Replicas[shard]
	inMemory := governor.Size{Total: r.Memory, Feeds: r.FeedMemory, Jobs: r.JobMemory}
	onDisk := governor.Size{Total: r.Disk, Feeds: r.FeedDisk, Jobs: r.JobDisk}
	id := neighborID{neighbor.Node, len(neighbor.Replicas)}
	staysFull := slices.Contains(previous.fullNeighbors, id) && (memory.IsNearlyFull(inMemory) || disk.IsNearlyFull(onDisk))
	if staysFull || memory.Limit > 0 && !neighbor.MemoryHasRoom || disk.DiskIsFull(onDisk) {
		c.fullNeighbors = append(c.fullNeighbors, id)
	} else {
		memory.HasRoom, disk.HasRoom = true, true
	}
	c.FitMemory(inMemory, own.MemoryLimit, memory)
	c.FitDisk(onDisk, own.DiskLimit, disk)
	if memory.SharesFeedQuota(own.MemoryLimit) || own.MemoryLimit == 0 && disk.SharesFeedQuota(c.config.MaxDisk) {
		c.feedNeighbors = append(c.feedNeighbors, slices.Collect(maps.Keys(neighbor.Replicas)))
	}
}
