package node

import (
	"sync/atomic"
)

// diskRoom tracks how much more the node can write, so that alerts can fire before the disk is full. A bound that
// evictions maintain is no reason for an alert, and is ignored.
type diskRoom struct {
	left, total atomic.Int64 // bytes; total is 0 while it is unknown
}

// update recomputes the remaining space from the current usage and bound. It uses the file system's free space, or the
// distance to maxdisk if that is smaller and the policy is noeviction.
func (r *diskRoom) update(d *disk, neverEvicts bool, used, bound int64) {
	left, of := int64(0), d.size
	if of > 0 {
		free, err := d.free()
		if err != nil {
			return // measureDisk has logged the error
		}
		left = free
	}
	if bound > 0 && neverEvicts && (of == 0 || bound-used < left) {
		left, of = max(bound-used, 0), bound
	}
	r.left.Store(left)
	r.total.Store(of)
}

// DiskUsage returns the bytes that the stores, the search indexes and the log occupy.
func (n *Node) DiskUsage() int64 { return n.diskUsage() }

// DiskRoom returns the bytes that can still be written, and the capacity that they are part of. of is 0 if unknown.
func (n *Node) DiskRoom() (left, of int64) { return n.Disk.room.left.Load(), n.Disk.room.total.Load() }
