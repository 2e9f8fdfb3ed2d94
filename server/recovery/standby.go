package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/storage/standby"
	"github.com/larder-db/larder/server/node"
)

// A standby cluster starts from a backup of its source, restored without the archived log. Each shard then records the
// backup's position in the source's log, and the new cluster's leaders apply the later entries
// (server/internal/storage/standby).

var errSourceWasStandby = errors.New("the source has no backup from after its own promotion: run larder backup now there, or wait for the running backup to finish")

// chooseStandbyBackup returns the name of the backup from which a standby starts: the newest intact one at or before
// until, or else the oldest. If restoring is set, it names the backup of an interrupted restore and is returned as is.
// Backups taken while the source was itself a standby are skipped, because the log after them cannot be followed.
func chooseStandbyBackup(h *backup.History, restoring string, until time.Time) (name string, err error) {
	if restoring != "" {
		return restoring, nil
	}
	for _, b := range h.Backups {
		switch {
		case !b.Whole():
		case b.Manifest.Metadata.Source != "":
			err = errSourceWasStandby
		case name == "" || backupTime(b) <= until.UnixMilli():
			name = b.Name
		}
	}
	if name != "" {
		return name, nil
	}
	return "", cmp.Or(err, fmt.Errorf("%w: no backup is complete", backup.ErrNoBackup))
}

// backupTime returns the time up to which a backup has all writes, in Unix milliseconds.
func backupTime(b *backup.Backup) int64 { return cmp.Or(b.Manifest.Marked, b.Manifest.Begun) }

// asStandby converts restored cluster metadata into that of a standby of the backup's cluster. The replica counts come
// from the local configuration, since the standby has different nodes than its source.
func asStandby(d metadata.Cluster, b *backup.Backup, v *config.Values) (metadata.Cluster, error) {
	own := &v.Cluster
	d.Source, d.RestorePoint = b.Cluster, &metadata.StandbyRestorePoint{Cut: metadata.Cut{Time: backupTime(b)}, Before: backupTime(b)}
	d.ReplicationFactor = own.Replicas
	d, err := metadata.SetReadReplicas{Replicas: own.ReadReplicas}.Apply(d)
	if err != nil {
		return d, fmt.Errorf("read-replicas: %w", err)
	}
	users := metadata.FollowUsers{Users: standby.UsersToFollow(d.Users.Lines(), v, nil)}
	d.Users = nil // discard whether the users came from the source's files
	return users.Apply(d)
}

// clearSourcePosition removes the standby position that a shard inherits from a backup of a standby, because the engine
// rejects the restore's commands while one is set. It keeps a position that this restore has set. It reports whether it
// changed the state, in which case the caller must take a checkpoint.
func (r *restoreJob) clearSourcePosition(e *engine.Engine) (changed bool, err error) {
	before := e.Keys().Following()
	if before == nil || r.config.Load().Backup.FollowFrom != "" && before.Cluster == r.plan.Backup.Cluster {
		return false, nil
	}
	index, term, _, _, _ := e.Durable()
	return true, e.Apply(index, term, engine.Follow(before.Index, nil, nil).Seal(engine.Header{Clock: e.Clock()}), nil)
}

// setSourcePosition records the shard's position in the source's log, if the node is a standby and has none yet. It
// reports whether it changed the state.
func (r *restoreJob) setSourcePosition(e *engine.Engine) (changed bool, err error) {
	if r.config.Load().Backup.FollowFrom == "" || e.Keys().Following() != nil {
		return false, nil
	}
	index, term, _, _, _ := e.Durable()
	at := &keyspace.Followed{Cluster: r.plan.Backup.Cluster, Index: index, Term: term, Clock: e.Clock() + e.Keys().ClockOffset(), Moment: backupTime(r.plan.Backup)}
	return true, e.Apply(index, term, engine.Follow(0, nil, at).Seal(engine.Header{Clock: e.Clock()}), nil)
}

// sourceCopyDir is the subdirectory of the data directory that holds a temporary backup of a directly followed source
// during the restore.
const sourceCopyDir = "source-backup"

// copySource backs up the cluster that a standby follows directly into sourceCopyDir, and opens that location. It
// reuses an intact backup left by an interrupted restore.
func copySource(ctx context.Context, c *config.Config, api *admin.Client) (*backup.Location, error) {
	dir := filepath.Join(c.Load().Dir, sourceCopyDir)
	bucket := backup.OpenFolder(vfs.Default, dir)
	if location, err := backup.Open(ctx, bucket); err == nil {
		if list, err := location.List(ctx, ""); err == nil && slices.ContainsFunc(list, (*backup.Backup).Whole) {
			return location, nil
		}
	}
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	if _, err := backup.Take(ctx, api, bucket, backup.Options{Release: node.Version, Clock: time.Now, Random: node.RandomID}); err != nil {
		return nil, fmt.Errorf("copy the data of %s: %w", api.Address, err)
	}
	return backup.Open(ctx, bucket)
}

// removeSourceCopy deletes the backup that copySource stored, if any.
func removeSourceCopy(c *config.Config) error {
	return os.RemoveAll(filepath.Join(c.Load().Dir, sourceCopyDir))
}
