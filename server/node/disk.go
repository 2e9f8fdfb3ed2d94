package node

import (
	"cmp"
	"math"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/config"
)

// disk holds the state of the node's disk space management. Disk usage is bounded by maxdisk. Without maxdisk but with
// an eviction policy, it is bounded by a share of the space available to Larder. That is its own usage plus the free
// space, so the files of other programs count too.
type disk struct {
	size       int64                 // size of the file system at startup, in bytes; 0 if unknown
	free       func() (int64, error) // returns the free bytes
	bound      atomic.Int64          // in bytes; 0 if there is none
	charged    atomic.Int64          // bytes that count against the bound, as of the last poll
	Full       atomic.Bool           // writes are refused because the bound is reached
	aboveHigh  atomic.Bool           // usage is above the high watermark
	overSince  atomic.Int64          // uptime at which usage exceeded the bound; 0 if it is within the bound
	exhausted  atomic.Bool           // usage is above the high watermark, and makeRoom can free nothing
	heldSince  atomic.Int64          // uptime at which writes began to wait
	peakOver   atomic.Int64          // the highest usage within peakWindow after heldSince
	lowestOver atomic.Int64          // the lowest usage since that peak
	progressAt atomic.Int64          // uptime at which lowestOver last fell
	excessLog  atomic.Int64          // bytes by which makeRoom last left the log above its share of the bound
	wake       chan struct{}         // wakes makeRoom
	evictNow   chan struct{}         // wakes evictForDisk
	room       diskRoom

	capacity atomic.Int64 // bytes that the stores and the log use, plus the free space; 0 if unknown
	low      atomic.Bool  // the free space is not enough for the next checkpoint and a compaction (disk_full.go)

	compactNow           chan struct{} // wakes reclaimDisk
	compactionsRequested atomic.Int64  // number of StartCompaction calls
	compactionsDone      atomic.Int64  // how many of them have been served
	compactionIncomplete atomic.Bool   // the last one has failed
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

// On a small disk, or with a small maxdisk, the log is smaller than configured, because it would leave no room for
// data. Unless noted, the divisors apply to the smaller of the two sizes.
const (
	segmentDivisor     = 128 // for one log segment
	replayLogDivisor   = 32  // for the entries since the last checkpoint
	pinnedLogDivisor   = 8   // for the segments that a quiet shard's last entries keep on disk
	retainedLogDivisor = 16  // for entries that followers may still need
	maxLogDivisor      = 4   // of the bound, for the whole log, and for the entries that follow a snapshot or backup in progress

	minLogBytes       = 1 << 20
	minLogSegment     = 256 << 10
	minStoreTable     = 1 << 20
	baseLevelDivisor  = 8  // of the disk, for the level below level 0; a compaction rewrites all of it
	storeTableDivisor = 64 // for one table of a store; a compaction needs room for several
)

// capLogSize caps the configured size wanted at 1/divisor of the disk size and of maxdisk. The cap is at least floor.
func (n *Node) capLogSize(v *config.Values, wanted, divisor, floor int64) int64 {
	for _, size := range []int64{n.Disk.size, v.MaxDisk} {
		if size > 0 {
			wanted = min(wanted, max(size/divisor&^4095, floor))
		}
	}
	return wanted
}

// segmentSize returns log-segment-size, capped for small disks.
func (n *Node) segmentSize(v *config.Values) int64 {
	return n.capLogSize(v, v.LogSegmentSize, segmentDivisor, minLogSegment)
}

// checkpointLogBytes returns checkpoint-log-bytes, capped for small disks.
func (n *Node) checkpointLogBytes(v *config.Values) int64 {
	return n.capLogSize(v, v.CheckpointLogBytes, replayLogDivisor, minLogBytes)
}

// logSpares returns the argument for aof.Log.SetSpares. If the segment size is capped, this is the number of segments
// that one checkpoint retires, and otherwise 0.
func (n *Node) logSpares(v *config.Values) int {
	if size := n.segmentSize(v); size < v.LogSegmentSize {
		return int(n.checkpointLogBytes(v)/size) + 1
	}
	return 0
}

// pinnedLogLimit returns how many bytes of log segments a quiet shard's last entries may keep on disk.
func (n *Node) pinnedLogLimit(v *config.Values) int64 {
	return n.capLogSize(v, pinnedFactor*v.CheckpointLogBytes, pinnedLogDivisor, minLogBytes)
}

// logSpace returns the size from which the limits of the retained log are derived: the smaller of maxdisk and the space
// that the file system has for this node.
func (n *Node) logSpace() int64 {
	space := int64(math.MaxInt64)
	for _, size := range []int64{n.Disk.size, n.Disk.capacity.Load(), n.config.Load().MaxDisk} {
		if size > 0 {
			space = min(space, size)
		}
	}
	return space
}

// retainLimits implements raftfsm.Options.RetainLimits. The limits apply to one shard. pinningShards applies keep to all
// shards together.
func (n *Node) retainLimits() (keep, pin int64) {
	space := n.logSpace()
	return max(space/retainedLogDivisor, minLogBytes), max(space/maxLogDivisor, minLogBytes)
}

// tableSize returns store.Options.TableSize.
func (n *Node) tableSize(v *config.Values) int64 {
	return n.capLogSize(v, store.DefaultTableSize, storeTableDivisor, minStoreTable)
}

// baseLevelSize returns store.Options.BaseLevelSize. A checkpoint has about a third of the shard's memory. In a full
// cache, the level should also hold the keys that are written during one turn of the eviction hand, which then merges
// them into the last level.
func (n *Node) baseLevelSize(o ShardOptions) int64 {
	const minSize, maxSize = 4 << 20, 256 << 20
	v := n.config.Load()
	memory := cmp.Or(v.MaxMemory.Bytes, maxSize)
	size := n.capLogSize(&config.Values{}, max(memory, min(v.MaxDisk/6, 2*memory)), baseLevelDivisor, minSize) / int64(max(o.shardCount, 1))
	return min(max(size, minSize), maxSize)
}

// diskBound returns the limit for the stores and the log in bytes, given their current usage, or 0 for no limit.
func (n *Node) diskBound(v *config.Values, used int64) int64 {
	if v.MaxDisk > 0 || n.neverEvicts(v) {
		return v.MaxDisk
	}
	free, err := n.Disk.free()
	if err != nil {
		return 0 // measureDisk has logged the error
	}
	return shareOfDisk(used+free, compactionRoom+2*n.checkpointLogBytes(v))
}

// compactionRoom is the space set aside for compactions, which write their output before they delete their input.
const compactionRoom = 512 << 20

// shareOfDisk returns how much of room the stores and the log may use: seven eighths minus the working space need, but
// at least half.
func shareOfDisk(room, need int64) int64 { return room - room/8 - min(3*room/8, need) }
