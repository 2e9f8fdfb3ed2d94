package node

import (
	"context"
	"errors"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm"
)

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
		g.shard.archive.noteRestorePoint(index)
		notify(g.shard.Node.archives.wake)
	}
	return index, term, err
}

// restorePointService implements cluster.Marks. It stores named restore points at backup-to.
type restorePointService struct{ *Member }

// Reasons why a restore point cannot be stored.
var (
	errRestorePointNeedsLocation = errors.New("a restore point needs the cluster's log, which is not archived: set backup-to")
	errRestorePointNeedsArchive  = errors.New("a restore point needs the cluster's log, which is not archived: backup-log-interval is 0")
)

// Takes implements cluster.Marks. It returns an error unless the name is valid, the log is archived and backup-to can
// be opened.
func (k restorePointService) Takes(ctx context.Context, name string) error {
	if err := backup.CheckMarkName(name); err != nil {
		return err
	}
	if k.node.config.Load().Backup.LogInterval == 0 {
		return errRestorePointNeedsArchive
	}
	ctx, done, err := k.node.beginLocationRequest(ctx)
	if err != nil {
		return err
	}
	defer done()
	_, err = k.location(ctx)
	return err
}

// location opens the backup location, with a specific error if backup-to is not set.
func (k restorePointService) location(ctx context.Context) (*backup.Place, error) {
	place, err := k.node.BackupPlace(ctx)
	if errors.Is(err, ErrNoBackupTo) {
		err = errRestorePointNeedsLocation
	}
	return place, err
}

// Keep implements cluster.Marks.
func (k restorePointService) Keep(ctx context.Context, m cluster.NamedCut) error {
	ctx, done, err := k.node.beginLocationRequest(ctx)
	if err != nil {
		return err
	}
	defer done()
	place, err := k.location(ctx)
	if err != nil {
		return err
	}
	kept := &backup.Mark{Name: m.Name, Time: m.Time, Shards: map[uint32]backup.Position{}}
	for shard, at := range m.Shards {
		kept.Shards[shard] = backup.Position(at)
	}
	return place.PutMark(ctx, *k.clusterID.Load(), kept)
}

// List implements cluster.Marks. If only some restore points are unreadable, it logs that and returns the others.
func (k restorePointService) List(ctx context.Context) ([]cluster.NamedCut, error) {
	ctx, done, err := k.node.beginLocationRequest(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	place, err := k.location(ctx)
	if err != nil {
		return nil, err
	}
	marks, err := place.Marks(ctx, *k.clusterID.Load())
	list := []cluster.NamedCut{}
	for _, m := range marks {
		cut := cluster.Cut{Time: m.Time, Shards: map[uint32]cluster.Position{}}
		for shard, at := range m.Shards {
			cut.Shards[shard] = cluster.Position(at)
		}
		list = append(list, cluster.NamedCut{Name: m.Name, Cut: cut})
	}
	if err != nil && len(list) > 0 {
		k.node.log.Warn("some restore points cannot be read", "error", err)
		err = nil
	}
	return list, err
}
