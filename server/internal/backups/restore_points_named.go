package backups

import (
	"context"
	"errors"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
)

// restorePointService implements cluster.Marks. It stores named restore points at backup-to.
type restorePointService struct{ *Service }

// RestorePoints returns the admin API's access to named restore points.
func (s *Service) RestorePoints() cluster.Marks { return restorePointService{s} }

// Reasons why a restore point cannot be stored.
var (
	errRestorePointNeedsLocation = errors.New("a restore point needs the cluster's log, which is not archived: set backup-to")
	errRestorePointNeedsArchive  = errors.New("a restore point needs the cluster's log, which is not archived: backup-log-interval is 0")
)

// Takes implements cluster.Marks. It returns an error unless the name is valid, the log is archived and backup-to can
// be opened.
func (s restorePointService) Takes(ctx context.Context, name string) error {
	if err := backup.CheckMarkName(name); err != nil {
		return err
	}
	if s.config.Load().Backup.LogInterval == 0 {
		return errRestorePointNeedsArchive
	}
	ctx, done, err := s.beginLocationRequest(ctx)
	if err != nil {
		return err
	}
	defer done()
	_, err = s.openForRestorePoint(ctx)
	return err
}

// openForRestorePoint opens the backup location, with a specific error if backup-to is not set.
func (s restorePointService) openForRestorePoint(ctx context.Context) (*backup.Place, error) {
	place, err := s.Location(ctx)
	if errors.Is(err, ErrNoLocation) {
		err = errRestorePointNeedsLocation
	}
	return place, err
}

// Keep implements cluster.Marks.
func (s restorePointService) Keep(ctx context.Context, m cluster.NamedCut) error {
	ctx, done, err := s.beginLocationRequest(ctx)
	if err != nil {
		return err
	}
	defer done()
	place, err := s.openForRestorePoint(ctx)
	if err != nil {
		return err
	}
	mark := &backup.Mark{Name: m.Name, Time: m.Time, Shards: map[uint32]backup.Position{}}
	for shard, at := range m.Shards {
		mark.Shards[shard] = backup.Position(at)
	}
	return place.PutMark(ctx, s.node.ClusterID(), mark)
}

// List implements cluster.Marks. If only some restore points are unreadable, it logs that and returns the others.
func (s restorePointService) List(ctx context.Context) ([]cluster.NamedCut, error) {
	ctx, done, err := s.beginLocationRequest(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	place, err := s.openForRestorePoint(ctx)
	if err != nil {
		return nil, err
	}
	marks, err := place.Marks(ctx, s.node.ClusterID())
	list := []cluster.NamedCut{}
	for _, m := range marks {
		cut := cluster.Cut{Time: m.Time, Shards: map[uint32]cluster.Position{}}
		for shard, at := range m.Shards {
			cut.Shards[shard] = cluster.Position(at)
		}
		list = append(list, cluster.NamedCut{Name: m.Name, Cut: cut})
	}
	if err != nil && len(list) > 0 {
		s.log.Warn("some restore points cannot be read", "error", err)
		err = nil
	}
	return list, err
}
