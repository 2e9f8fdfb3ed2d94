package archiver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// restorePointService implements admin.RestorePoints. It stores named restore points at backup-to.
type restorePointService struct{ *Service }

// RestorePoints returns the admin API's access to named restore points.
func (s *Service) RestorePoints() admin.RestorePoints { return restorePointService{s} }

// Reasons why a restore point cannot be stored.
var (
	errRestorePointNeedsLocation = errors.New("a restore point needs the cluster's log, which is not archived: set backup-to")
	errRestorePointNeedsArchive  = errors.New("a restore point needs the cluster's log, which is not archived: backup-log-interval is 0")
)

// Takes implements admin.RestorePoints. It returns an error unless the name is valid, the log is archived and backup-to can
// be opened.
func (s restorePointService) Takes(ctx context.Context, name string) error {
	if err := backup.CheckRestorePointName(name); err != nil {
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
func (s restorePointService) openForRestorePoint(ctx context.Context) (*backup.Location, error) {
	location, err := s.Location(ctx)
	if errors.Is(err, ErrNoLocation) {
		err = errRestorePointNeedsLocation
	}
	return location, err
}

// Keep implements admin.RestorePoints. It stores the restore point last, once a backup and the archived log lead to it.
func (s restorePointService) Keep(ctx context.Context, m admin.RestorePoint) error {
	ctx, done, err := s.beginLocationRequest(ctx)
	if err != nil {
		return err
	}
	defer done()
	location, err := s.openForRestorePoint(ctx)
	if err != nil {
		return err
	}
	point := restorePointOf(m.Cut)
	point.Name = m.Name
	if err := s.addMetadata(ctx, location, point); err != nil {
		return err
	}
	if err := s.waitArchived(ctx, point, uploadWatch{}.check); err != nil {
		return fmt.Errorf("the restore point was not stored, because the log is not archived up to it: %w", err)
	}
	if err := s.waitRestorable(ctx, location, point); err != nil {
		return fmt.Errorf("the restore point was not stored, because no backup leads to it; run larder backup now, and repeat the command: %w", err)
	}
	return location.PutRestorePoint(ctx, s.node.ClusterID(), point)
}

// waitRestorable returns an error unless a backup and the archived log lead to a restore point. It waits for a backup that is in
// progress, which may be that one.
func (s restorePointService) waitRestorable(ctx context.Context, location *backup.Location, point *backup.RestorePoint) error {
	running := s.runningBackup()
	err := s.checkRestorable(ctx, location, point)
	if err == nil || running == "" {
		return err
	}
	for range background.Every(ctx, archivedPollInterval, nil) {
		if s.runningBackup() != running {
			return s.checkRestorable(ctx, location, point)
		}
	}
	return err
}

// runningBackup returns the name of the cluster's backup in progress, or "".
func (s restorePointService) runningBackup() string {
	if status := s.Status(); status != nil && status.Running != nil {
		return status.Running.Name
	}
	return ""
}

func (s restorePointService) checkRestorable(ctx context.Context, location *backup.Location, point *backup.RestorePoint) error {
	h, err := location.Catalog(ctx, s.node.ClusterID(), "")
	if err != nil {
		return err
	}
	return h.CheckRestorePoint(ctx, point)
}

// uploadFailureTimeout is how long a named restore point waits for a log whose uploads fail, or whose shard has no leader that
// archives it. Slow uploads have their own timeouts.
const uploadFailureTimeout = 20 * time.Second

// uploadWatch has, by shard, the time since which the uploads of its log have been failing.
type uploadWatch map[uint32]time.Time

// check returns an error once a shard's uploads have failed for uploadFailureTimeout.
func (w uploadWatch) check(shard uint32, l status.ArchivedLog) error {
	problem := l.Error
	if l.Shard == 0 {
		problem = "it has no reachable leader with a backup-to and a backup-log-interval"
	}
	switch since, isFailing := w[shard]; {
	case problem == "":
		delete(w, shard)
	case !isFailing:
		w[shard] = time.Now()
	case time.Since(since) >= uploadFailureTimeout:
		return fmt.Errorf("shard %d: %s", shard, problem)
	}
	return nil
}

// List implements admin.RestorePoints. If only some restore points are unreadable, it logs that and returns the others.
func (s restorePointService) List(ctx context.Context) ([]admin.RestorePoint, error) {
	ctx, done, err := s.beginLocationRequest(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	location, err := s.openForRestorePoint(ctx)
	if err != nil {
		return nil, err
	}
	points, err := location.RestorePoints(ctx, s.node.ClusterID())
	list := []admin.RestorePoint{}
	for _, m := range points {
		cut := metadata.Cut{Time: m.Time, Shards: map[uint32]metadata.Position{}}
		for shard, at := range m.Shards {
			cut.Shards[shard] = metadata.Position(at)
		}
		list = append(list, admin.RestorePoint{Name: m.Name, Cut: cut})
	}
	if err != nil && len(list) > 0 {
		s.log.Warn("some restore points cannot be read", "error", err)
		err = nil
	}
	return list, err
}
