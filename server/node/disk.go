package node

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/governor"
)

// disk connects the node to the governor, which decides how disk space is used. The node's loops observe the disk, and
// execute the decision.
type disk struct {
	size int64                 // size of the file system at startup, in bytes; 0 if unknown
	free func() (int64, error) // returns the free bytes

	planning    lock.Leaf // guards observation, and orders the decisions
	observation governor.Observation
	decision    atomic.Pointer[governor.Decision] // nil before the first observation

	// Full is set while writes are refused because the bound is reached.
	//
	// Deprecated: Use [Node.DiskFull].
	Full atomic.Bool

	excessLog atomic.Int64  // governor.Reclaimer.ExcessLog of makeRoom
	wake      chan struct{} // wakes makeRoom
	evictNow  chan struct{} // wakes evictForDisk

	logAllowance atomic.Int64 // governor.LogAllowance of evictForDisk

	compactNow           chan struct{} // wakes reclaimDisk
	compactionsRequested atomic.Int64  // number of StartCompaction calls
	compactionsDone      atomic.Int64  // how many of them have been served
	compactionIncomplete atomic.Bool   // the last one has failed
}

// noDecision applies until the disk has been observed. It has no limits.
var noDecision governor.Decision

// decision returns the governor's current decision, which must not be modified.
func (n *Node) decision() *governor.Decision {
	if d := n.Disk.decision.Load(); d != nil {
		return d
	}
	return &noDecision
}

// plan renews a part of the observation, and publishes the decision that follows from it. renew must not take locks.
func (n *Node) plan(renew func(o *governor.Observation)) *governor.Decision {
	n.Disk.planning.Lock()
	defer n.Disk.planning.Unlock()
	renew(&n.Disk.observation)
	d := governor.Plan(*n.decision(), n.Disk.observation)
	n.Disk.decision.Store(&d)
	n.Disk.Full.Store(d.Full)
	return &d
}

// measureDisk determines the size of the file system that holds a directory, and sets up disk.free.
func (n *Node) measureDisk(dir string) {
	n.Disk.free = func() (int64, error) {
		u, err := vfs.Default.GetDiskUsage(dir)
		return int64(u.AvailBytes), err
	}
	u, err := vfs.Default.GetDiskUsage(dir)
	if err != nil {
		n.log.Warn("cannot determine the disk size: set maxdisk to evict keys before the disk is full", "dir", dir, "error", err)
		return
	}
	n.Disk.size = int64(u.TotalBytes)
}

// FreeOnDisk returns the free bytes on the file system that holds a directory, or -1 if they are unknown.
func FreeOnDisk(dir string) int64 {
	u, err := vfs.Default.GetDiskUsage(dir)
	if err != nil {
		return -1
	}
	return int64(u.AvailBytes)
}

// space returns the node's disk space, without the free space.
func (n *Node) space(v *config.Values) governor.Space {
	return governor.Space{Size: n.Disk.size, MaxDisk: v.MaxDisk}
}

// measureSpace returns the node's disk space, including the free space.
func (n *Node) measureSpace(v *config.Values) governor.Space {
	s := n.space(v)
	if free, err := n.Disk.free(); err == nil { // measureDisk has logged the error
		s.Free, s.FreeKnown = free, true
	}
	return s
}

// segmentSize returns log-segment-size, capped for small disks.
func (n *Node) segmentSize(v *config.Values) int64 {
	return n.space(v).LogSegment(v.LogSegmentSize)
}

// checkpointLogBytes returns checkpoint-log-bytes, capped for small disks.
func (n *Node) checkpointLogBytes(v *config.Values) int64 {
	return n.space(v).CheckpointLog(v.CheckpointLogBytes)
}

// logSpares returns the argument for aof.Log.SetSpares. If the segment size is capped, this is the number of segments
// that one checkpoint retires, and otherwise 0.
func (n *Node) logSpares(v *config.Values) int {
	if size := n.segmentSize(v); size < v.LogSegmentSize {
		return int(n.checkpointLogBytes(v)/size) + 1
	}
	return 0
}

// retainLimits implements raftfsm.Options.RetainLimits. The limits apply to one shard. pinningShards applies keep to all
// shards together.
func (n *Node) retainLimits() (keep, pin int64) {
	return n.space(n.config.Load()).RetainedLog(n.decision())
}

// tableSize returns store.Options.TableSize.
func (n *Node) tableSize(v *config.Values) int64 {
	return n.space(v).Table(store.DefaultTableSize)
}

// baseLevelSize returns store.Options.BaseLevelSize.
func (n *Node) baseLevelSize(o ShardOptions) int64 {
	v := n.config.Load()
	return n.space(v).BaseLevel(v.MaxMemory.Bytes, o.shardCount)
}
