package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/work"
)

// Each kind of background work has one goroutine for all shards. It polls every shard in turn, and starts a job for
// those that need one (Shard.startJob). An idle shard costs only the poll.

const (
	// how often the node checks the fronts' memory while they change
	MemoryLook       = 10 * time.Millisecond
	minMemoryChange  = 64 << 10              // a smaller change can wait for the next slow poll
	segmentFillDelay = 25 * time.Millisecond // between steps of zero-filling the log's next segment

	maxApplyYield  = 50 * time.Millisecond // see yieldToCheckpoint
	applyYieldStep = time.Millisecond
)

// tablePollInterval is the minimum time between two checks of the tables that clients can grow.
const tablePollInterval = 50 * time.Millisecond

// manageMemory runs Shard.manageMemory on all shards until ctx ends, and releases the writes that no longer have to
// wait. Once a second it also advances the recency clock, divides the memory budget again, and checks for a full disk
// and for hidden databases.
func (n *Node) manageMemory(ctx context.Context) {
	poller, period := n.activity.NewPoller(), MemoryLook
	if n.options.Embedded != nil { // hundreds of idle nodes may share the process
		period *= 5
	}
	second := time.NewTimer(tick.Delay(time.Second))
	begun := time.Now()
	var tablesDue time.Time
	defer second.Stop()
	for {
		due, resumed := poller.Next(period)
		select {
		case <-ctx.Done():
			return
		case <-second.C:
			second.Reset(tick.Delay(time.Second))
			now := uint32(begun.Add(time.Since(begun) + n.options.Embedded.Skipped()).Unix()) // immune to jumps of the wall clock
			n.Each(func(sh *Shard) {
				sh.Engine.Keys().SetRecencyClock(now)
				sh.Engine.Keys().Measure()
				sh.Engine.Keys().SetSoleReplica(sh.Group.IsAlone())
				sh.shareUses()
			})
			n.refreshSummaries()
			n.memory.Divide()
			n.space.CheckFull()
			n.NoteDatabases()
		case <-due:
		case <-resumed:
		}
		if now := time.Now(); now.After(tablesDue) {
			tablesDue = now.Add(tablePollInterval)
			n.memory.FollowTables()
		}
		stalled := false
		n.Each(func(sh *Shard) {
			sh.manageMemory()
			stalled = stalled || sh.stalled.Load() || sh.heldForMemory.Load()
			sh.noteMemoryChange() // cold reads and the upkeep change the front without an entry
		})
		if stalled {
			n.activity.Note()
		}
		if system := n.Member.metaShard.Load(); system != nil && system.Use() {
			system.manageMemory()
			system.Unuse()
		}
		n.releaseEndedHolds() // the fronts' pressure and the limits of memory are observed only here
	}
}

// noteMemoryChange makes the loops that watch the memory poll at their full rate, if the front has changed by minMemoryChange.
func (sh *Shard) noteMemoryChange() {
	used := sh.Engine.Keys().Used()
	if change := used - sh.notedMemory.Load(); max(change, -change) >= minMemoryChange {
		sh.notedMemory.Store(used)
		sh.Node.activity.Note()
	}
}

// manageMemory does one step of the front's upkeep: dropping clean entries, freeing flushed data, and compacting. It
// starts jobs for further upkeep, the startup backlog and the warm-up as needed, and decides whether writes must wait
// for memory.
func (sh *Shard) manageMemory() {
	n, keys := sh.Node, sh.Engine.Keys()
	if !sh.Runs(jobMemory) && keys.Upkeep() {
		sh.startJob(jobMemory, func(ctx context.Context) {
			task := sh.newMemoryTask(work.MemoryUpkeep)
			for more := true; more && ctx.Err() == nil; more = keys.Upkeep() {
				task.Step()
			}
			n.releaseEndedHolds()
		})
	}
	switch {
	case !sh.compactionsHeld.Load():
	case sh.Engine.Behind():
		sh.startJob(jobBacklog, sh.applyBacklog)
	default:
		sh.compactionsHeld.Store(false)
		sh.Engine.Store().AllowCompactions()
	}
	sh.warmup.Poll()
	if keys.NeedsFilters() && !sh.Engine.Behind() {
		sh.startJob(jobFilter, sh.buildFilters)
	}
	if !sh.Runs(jobLookups) && sh.lookupsAreDue() {
		sh.startJob(jobLookups, sh.resolveLookups)
	}
	p, hold := keys.Pressure(), false
	if p != keyspace.Easy {
		n.wakeCheckpointer()
	}
	if p == keyspace.Hard { // the front's own overhead can cause that, and then no checkpoint would end the wait
		s := keys.Stats()
		hold = s.DirtyBytes > governor.MinCheckpointBytes(s.Budget)
	}
	sh.heldForMemory.Store(hold)
	sh.needsMemory.Store(sh.checkpointLags() || p == keyspace.Hard || sh.upkeepLags())
}

// yieldToCheckpoint delays an entry of another node, by at most maxApplyYield, while the front is far over its budget and
// a checkpoint or the upkeep is freeing memory. They get the engine's lock for only one step between two entries, so a
// follower that never paused would spill its front, slow down, and fall behind for good. A leader delays its own writes
// before it proposes them.
//
// A checkpoint that has only begun does not count. It waits for Raft's main goroutine, which on a new leader with a long
// backlog waits for these entries.
func (sh *Shard) yieldToCheckpoint() {
	keys := sh.Engine.Keys()
	for range maxApplyYield / applyYieldStep {
		if keys.Pressure() != keyspace.Hard || !sh.Checkpoints.committing.Load() && !sh.Runs(jobMemory) {
			return
		}
		time.Sleep(applyYieldStep)
	}
}

// buildFilters builds the filters of cold keys that lookups have shown to be worthwhile.
func (sh *Shard) buildFilters(ctx context.Context) {
	task := sh.Node.newTask(work.FilterBuild)
	for more := true; more && ctx.Err() == nil; {
		var err error
		if more, err = sh.Engine.Keys().BuildFilter(func() bool { task.Step(); return ctx.Err() == nil }); err != nil {
			sh.Node.log.Debug("a filter of cold keys could not be built; lookups read the store instead", "shard", sh.ID, "error", err)
		}
	}
}

// lookupsAreDue reports whether resolveLookups should start.
func (sh *Shard) lookupsAreDue() bool {
	keys, draw := sh.Engine.Keys(), sh.Node.options.ResolvesLookups
	return keys.NeedsResolving() || draw != nil && keys.DeferredLookups() > 0 && draw()
}

// resolveLookups reads the old records of overwritten keys, which the next checkpoint would otherwise have to do.
func (sh *Shard) resolveLookups(ctx context.Context) {
	task := sh.newMemoryTask(work.Checkpoint)
	if err := sh.Engine.Keys().ResolveLookups(func() bool { task.Step(); return ctx.Err() == nil }); err != nil {
		sh.Node.log.Error("the old records of overwritten keys could not be read; checkpoints fail until they can", "shard", sh.ID, "error", err)
	}
}

// urgency is the set of causes, apart from the disk, for which upkeep runs unpaced. One goroutine maintains each.
type urgency struct{ causes atomic.Uint32 }

const (
	urgentBacklog  = 1 << iota // compactions lag, or the log would take long to replay
	urgentThrottle             // the writes of some shard have a rate limit
	urgentStop                 // the node is stopping
)

func (u *urgency) set(cause uint32, applies bool) {
	if applies {
		u.causes.Or(cause)
	} else {
		u.causes.And(^cause)
	}
}

// upkeepIsUrgent reports whether writes are waiting for upkeep, or are about to.
func (n *Node) upkeepIsUrgent() bool {
	return n.pacer.urgency.causes.Load() != 0 || n.space.Decision().WritesAwaitRoom()
}
