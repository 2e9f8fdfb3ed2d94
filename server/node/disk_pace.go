package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/sys/cpus"
)

// This file connects the node to package writepace.

// paceDisk adapts the pace of the node's writes to its disk until ctx ends.
func (n *Node) paceDisk(ctx context.Context) { n.pacer.disk.Run(ctx, paceHost{n}) }

// beforeLogSync is the log's aof.Options.BeforeSync. The goroutines that are ready may append entries of other shards, which then
// share the sync.
func (n *Node) beforeLogSync() {
	if n.Replicated.Load() && len(n.Local()) > 1 {
		cpus.YieldBeforeBlocking()
	}
	n.pacer.disk.BeforeSync()
}

// logSynced is the log's aof.Options.Synced.
func (n *Node) logSynced(took time.Duration) {
	n.Delayed(EventSync, took)
	n.pacer.disk.NoteSync(took)
}

// DiskLimits returns the bytes per second to which background writes are paced, and the syncs per second of the log. 0 means no limit.
func (n *Node) DiskLimits() (bytes, syncs float64) { return n.pacer.disk.Limits() }

// paceHost implements writepace.Node, which documents its methods.
type paceHost struct{ node *Node }

func (h paceHost) LogState() (written int64, synced bool) {
	return h.node.AOF.Stats().Written, LogPolicy(h.node.config.Load().AppendFsync) == aof.Always
}

func (h paceHost) Backlog() (dirtyShare, pressure float64) {
	n := h.node
	waiting := n.space.Decision().WritesAwaitRoom()
	n.Each(func(sh *Shard) {
		waiting = waiting || sh.heldForMemory.Load() || sh.Search.HoldsWrites()
		if keys := sh.Engine.Keys(); keys.Checkpointing() {
			dirtyShare = max(dirtyShare, keys.DirtyShare())
		}
	})
	if waiting {
		return dirtyShare, 1
	}
	return dirtyShare, n.WritePressure().Level
}
