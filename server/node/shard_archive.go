package node

import (
	"context"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm"
)

const (
	maxUnarchivedBytes = 4 << 30 // bytes of a shard's log that are retained while uploads fail
	lowDiskLogDivisor  = 64      // replaces pinnedLogDivisor when the disk is nearly full
)

// openArchive sets up log archiving for a shard that is being opened.
func (sh *Shard) openArchive() {
	sh.archive = sh.Node.backups.OpenArchive(sh.Ctx, sh.Node.Member.ID.Cluster, sh.ID, sh.Group, func() (unuse func(), ok bool) { return sh.Unuse, sh.Use() })
}

// unarchivedLogLimit returns how many bytes of each shard's log may be retained for archiving. The limit keeps an
// unreachable backup location from filling the disk.
func (n *Node) unarchivedLogLimit() int64 {
	size, part := n.Disk.size, int64(pinnedLogDivisor)
	if size == 0 {
		return maxUnarchivedBytes
	}
	if free, err := n.Disk.free(); err == nil && free < size/16 {
		part = lowDiskLogDivisor
	}
	if bound := n.Disk.bound.Load(); bound > 0 && bound < size {
		if size = bound; n.diskUsage() > diskLow(bound) {
			part = lowDiskLogDivisor
		}
	}
	return min(maxUnarchivedBytes, max(size/part/int64(max(len(n.Local()), 1)), minLogBytes))
}

// restorePointLoop is the pseudo event loop ID in the origin of entries that are proposed for restore points.
const restorePointLoop = 1<<32 - 5

// markable returns this node's replica of a shard for creating restore points, or nil if the shard is not open here.
func (m *Member) markable(id uint32) *cluster.Markable {
	sh := m.node.Shard(id)
	if sh == nil {
		return nil
	}
	return &cluster.Markable{Group: archivingGroup{sh.Group, sh}, Slots: sh.Engine.Keys().Slots, Loop: restorePointLoop}
}

// archivingGroup wraps a shard's Raft group so that a restore point triggers an immediate log upload.
type archivingGroup struct {
	*raftfsm.Group
	shard *Shard
}

// Mark calls raftfsm.Group.Mark, and schedules the log up to the resulting entry for upload.
func (g archivingGroup) Mark(ctx context.Context, h raftfsm.Hold, loop uint32, at func()) (index, term uint64, err error) {
	if index, term, err = g.Group.Mark(ctx, h, loop, at); err == nil {
		g.shard.Node.backups.NoteRestorePoint(g.shard.archive, index)
	}
	return index, term, err
}
