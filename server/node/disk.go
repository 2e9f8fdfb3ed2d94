package node

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/server/config"
)

// This file connects the node to package diskspace.

// FreeOnDisk returns the free bytes on the file system that holds a directory, or -1 if they are unknown.
func FreeOnDisk(dir string) int64 {
	u, err := vfs.Default.GetDiskUsage(dir)
	if err != nil {
		return -1
	}
	return int64(u.AvailBytes)
}

// FreeOnVolume returns the free bytes of the node's volume as they were last measured.
func (n *Node) FreeOnVolume() (bytes int64, known bool) { return n.space.Free() }

// DiskUsage returns the bytes that the stores, the search indexes and the log occupy.
func (n *Node) DiskUsage() int64 { return n.space.Usage() }

// DiskRoom returns the bytes that can still be written, and the capacity that they are part of. of is 0 if unknown.
func (n *Node) DiskRoom() (left, of int64) {
	d := n.space.Decision()
	return d.RoomLeft, d.RoomTotal
}

// DiskFull reports whether the data has reached its disk bound or the file system is full.
func (n *Node) DiskFull() bool { return n.space.Decision().Full || n.space.ShortOfSpace() }

// StartCompaction requests that the node remove all deleted data from its files, in the background.
func (n *Node) StartCompaction() { n.space.StartCompaction() }

// Compacting reports whether work that StartCompaction requested is unfinished.
func (n *Node) Compacting() bool { return n.space.Compacting() }

// CompactionIncomplete reports whether the last requested compaction has left deleted data on disk.
func (n *Node) CompactionIncomplete() bool { return n.space.CompactionIncomplete() }

// diskHost implements diskspace.Node, which documents its methods.
type diskHost struct{ node *Node }

func (h diskHost) Replicated() bool { return h.node.Replicated.Load() }

func (h diskHost) EvictionPolicy(v *config.Values) (exists, inForce bool) {
	return !h.node.evictor.NeverEvicts(v), h.node.evictor.Policy().Evicts
}
