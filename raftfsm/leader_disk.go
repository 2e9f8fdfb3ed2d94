package raftfsm

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/lock"
)

// diskMonitor tracks how long Raft has been waiting for writes to the log and the stable store. While a write takes
// longer than Timeouts.Disk, the replica is stalled. Raft's heartbeats do not need the disk, so followers would
// otherwise keep a leader that cannot make progress. A stalled leader:
//
//   - sends nothing, so that its followers elect another leader;
//   - serves no reads, and rejects proposals with ErrNotLeader;
//   - fails pending proposals with ErrIndeterminate, because they may be on disk.
//
// When the disk recovers, Raft either discovers the new leader or continues to lead. A sole voter never counts as
// stalled, since no other replica could take over.
type diskMonitor struct {
	now         func() time.Duration
	timeout     time.Duration
	log, stable pendingWrites
}

// pendingWrites tracks the writes in progress to one store. Writes to the stable store can overlap, because handling a
// heartbeat may cause one.
type pendingWrites struct {
	mu         lock.Leaf
	startTimes []time.Duration // each postponed by an allowance for the write's size

	// earliest is the minimum of startTimes plus one nanosecond, or 0 if there is no write. It is written under mu but
	// read without it, because every client read checks it.
	earliest atomic.Int64
}

// begin registers a write with the given start time.
func (u *pendingWrites) begin(at time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.startTimes = append(u.startTimes, at)
	u.updateEarliestLocked()
}

// end unregisters the write that begin registered with the same time.
func (u *pendingWrites) end(at time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	i := slices.Index(u.startTimes, at)
	u.startTimes = slices.Delete(u.startTimes, i, i+1)
	u.updateEarliestLocked()
}

func (u *pendingWrites) updateEarliestLocked() {
	first := int64(0)
	if len(u.startTimes) > 0 {
		first = int64(slices.Min(u.startTimes)) + 1
	}
	u.earliest.Store(first)
}

// oldest returns the earliest start time of a write in progress. ok is false if there is none.
func (u *pendingWrites) oldest() (at time.Duration, ok bool) {
	first := u.earliest.Load()
	return time.Duration(first - 1), first != 0
}

// minDiskRate is the lowest write rate of a healthy disk, in bytes per second. Large writes get extra time at this
// rate.
const minDiskRate = 16 << 20

// track calls do, and records it as a pending write of the given size while it runs.
func (d *diskMonitor) track(writes *pendingWrites, bytes int, do func() error) error {
	at := d.now() + time.Duration(bytes)*time.Second/minDiskRate
	writes.begin(at)
	defer writes.end(at)
	return do()
}

// isStalled reports whether a write to the log or the stable store has exceeded the timeout.
func (d *diskMonitor) isStalled() bool {
	return d.log.isStalled(d) || d.stable.isStalled(d)
}

// isStalled reports whether the oldest write in progress has exceeded the timeout of d.
func (u *pendingWrites) isStalled(d *diskMonitor) bool {
	at, ok := u.oldest()
	return ok && d.now()-at > d.timeout
}

// monitoredStable is a stable store whose writes are tracked by a diskMonitor.
type monitoredStable struct {
	raft.StableStore
	disk *diskMonitor
}

// Set writes a value.
func (s monitoredStable) Set(key, value []byte) error {
	return s.disk.track(&s.disk.stable, len(value), func() error { return s.StableStore.Set(key, value) })
}

// SetUint64 writes a number.
func (s monitoredStable) SetUint64(key []byte, v uint64) error {
	return s.disk.track(&s.disk.stable, 0, func() error { return s.StableStore.SetUint64(key, v) })
}

// stalled reports whether the disk is stalled and this replica is not the only voter.
func (g *Group) stalled() bool { return g.disk.isStalled() && !g.IsSoleVoter() }

// checkDiskStall reports whether the replica is stalled. If that differs from the previous result, it logs the change
// and wakes watchLeadership.
func (g *Group) checkDiskStall(wasStalled bool) (stalled bool) {
	stalled = g.stalled()
	if stalled && !wasStalled {
		g.opts.Logger.Error("the disk is unresponsive: this replica cannot lead until it recovers; check the disk", "shard", g.opts.Group,
			"longer-than", g.opts.Timeouts.Disk)
	}
	if wasStalled && !stalled {
		g.opts.Logger.Warn("the disk is responsive again", "shard", g.opts.Group)
	}
	if stalled != wasStalled {
		select {
		case g.leaderChanges <- false:
		default: // a notification is already pending
		}
	}
	return stalled
}
