package node

import (
	"math"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/config"
)

// disk is what the node knows of the disk that its data is on. Data has a bound there: maxdisk, or, where there is none but a
// policy that lets keys go, a share of what the file system has for Larder. That is what it takes up and what is free, so
// other programs' files count as well.
type disk struct {
	size          int64                 // of the file system at the start, bytes; 0: not known
	free          func() (int64, error) // bytes that may still be written
	bound         atomic.Int64          // 0: none
	Full          atomic.Bool           // writes are refused because the bound is reached
	crowded       atomic.Bool           // usage is above the high mark
	overSince     atomic.Int64          // uptime since which usage is above the bound; 0: it is not
	exhausted     atomic.Bool           // a whole round has left usage above the high mark
	evictionsFail atomic.Bool           // the last rounds of evictions gave no space back
	excessLog     atomic.Int64          // bytes by which the last round left the log above its share of the bound
	wake          chan struct{}         // wakes evictForDisk
	room          diskRoom

	compactNow           chan struct{} // wakes reclaimDisk
	compactionsRequested atomic.Int64  // calls of StartCompaction
	compactionsDone      atomic.Int64  // of these, the finished ones
}

// measureDisk finds out about the disk below a folder.
func (n *Node) measureDisk(folder string) {
	n.Disk.free = func() (int64, error) {
		u, err := vfs.Default.GetDiskUsage(folder)
		return int64(u.AvailBytes), err
	}
	u, err := vfs.Default.GetDiskUsage(folder)
	if err != nil {
		n.log.Warn("the size of the disk is not known: without maxdisk nothing is evicted for it", "dir", folder, "error", err)
		return
	}
	n.Disk.size = int64(u.TotalBytes)
}

// FreeOnDisk is how many bytes may be written below a folder; below 0: not known.
func FreeOnDisk(folder string) int64 {
	u, err := vfs.Default.GetDiskUsage(folder)
	if err != nil {
		return -1
	}
	return int64(u.AvailBytes)
}

// On a small disk, or with a small maxdisk, the log is smaller than configured: its files would leave no room for data. These
// constants are divisors of the smaller of the two sizes.
const (
	segmentPart = 64 // for a file of the log
	replayPart  = 16 // for the entries since the last checkpoint
	pinnedPart  = 8  // for the files that a quiet shard's last entries keep
	retainPart  = 16 // of maxdisk, for entries that followers may still need
	maxLogPart  = 4  // of the bound, for the whole log, and for the entries that follow a snapshot or backup in progress

	leastLog       = 1 << 20
	minLogSegment  = 256 << 10
	minStoreTable  = 1 << 20
	storeTablePart = 64 // of maxdisk, for a table of a store: a compaction needs room for several
)

// logPart limits a configured size of the log to a part of the disk and of maxdisk, but not to less than floor.
func (n *Node) logPart(v *config.Values, wanted, part, floor int64) int64 {
	for _, size := range []int64{n.Disk.size, v.MaxDisk} {
		if size > 0 {
			wanted = min(wanted, max(size/part&^4095, floor))
		}
	}
	return wanted
}

// segmentSize is log-segment-size, as far as the disk allows.
func (n *Node) segmentSize(v *config.Values) int64 {
	return n.logPart(v, v.LogSegmentSize, segmentPart, minLogSegment)
}

// checkpointLog is checkpoint-log-bytes, as far as the disk allows.
func (n *Node) checkpointLog(v *config.Values) int64 {
	return n.logPart(v, v.CheckpointLogBytes, replayPart, leastLog)
}

// logSpares returns the argument for aof.Log.SetSpares: the segments that one checkpoint retires, if they are smaller than configured.
func (n *Node) logSpares(v *config.Values) int {
	if size := n.segmentSize(v); size < v.LogSegmentSize {
		return int(n.checkpointLog(v)/size) + 1
	}
	return 0
}

// pinnedLog is how many bytes of files may be kept for a quiet shard's last entries.
func (n *Node) pinnedLog(v *config.Values) int64 {
	return n.logPart(v, pinnedFactor*v.CheckpointLogBytes, pinnedPart, leastLog)
}

// retainLimits implements raftfsm.Options.RetainLimits.
func (n *Node) retainLimits() (keep, pin int64) {
	bound := n.config.Load().MaxDisk
	if bound == 0 {
		return math.MaxInt64, math.MaxInt64
	}
	return max(bound/retainPart, leastLog), max(bound/maxLogPart, leastLog)
}

// tableSize returns store.Options.TableSize.
func tableSize(v *config.Values) int64 {
	if v.MaxDisk == 0 {
		return store.DefaultTableSize
	}
	return min(max(v.MaxDisk/storeTablePart, minStoreTable), store.DefaultTableSize)
}

// diskBound is the size that data and log may reach on the disk, when they take up so much; 0: any.
func (n *Node) diskBound(v *config.Values, used int64) int64 {
	if v.MaxDisk > 0 || v.MaxMemoryPolicy == config.NoEviction {
		return v.MaxDisk
	}
	free, err := n.Disk.free()
	if err != nil {
		return 0 // measureDisk has told
	}
	return shareOfDisk(used+free, compactionRoom+2*n.checkpointLog(v))
}

// compactionRoom is what compactions need: they write anew before they remove.
const compactionRoom = 512 << 20

// shareOfDisk is the part of the room on a disk that data and log may take up: seven eighths less what is needed to work,
// and at least half.
func shareOfDisk(room, need int64) int64 { return room - room/8 - min(3*room/8, need) }
