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
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// A standby cluster begins with a backup of its source, restored as any other, but without the log after it. Each shard then stores the position
// of the backup in the source's log, and the leaders of the new cluster apply the later entries (server/node/standby.go).

var errSourceFollowed = errors.New("the source has no backup from after its own promotion: run larder backup now there, or wait until that has ended")

// firstOfStandby names the backup that a standby cluster begins with: the newest one that is not later than until, or else the oldest. restoring is
// the backup of an interrupted restore. Backups of a source that was itself a standby do not count, because the log after them cannot be followed.
func firstOfStandby(h *backup.History, restoring string, until time.Time) (name string, err error) {
	if restoring != "" {
		return restoring, nil
	}
	for _, b := range h.Backups {
		switch {
		case !b.Whole():
		case b.Manifest.Document.Source != "":
			err = errSourceFollowed
		case name == "" || momentOf(b) <= until.UnixMilli():
			name = b.Name
		}
	}
	if name != "" {
		return name, nil
	}
	return "", cmp.Or(err, fmt.Errorf("%w: none is whole", backup.ErrNoBackup))
}

// momentOf is the time up to which a backup has all writes, Unix milliseconds.
func momentOf(b *backup.Backup) int64 { return cmp.Or(b.Manifest.Marked, b.Manifest.Begun) }

// asStandby makes a restored document that of a standby cluster. Its numbers of replicas are its own, since it has other nodes than its source.
func asStandby(d cluster.Document, b *backup.Backup, own *config.Cluster) (cluster.Document, error) {
	d.Source, d.Mark = b.Cluster, &cluster.StandbyMark{Cut: cluster.Cut{Time: momentOf(b)}, Before: momentOf(b)}
	d.ReplicationFactor = own.Replicas
	d, err := cluster.SetReadReplicas{Replicas: own.ReadReplicas}.Apply(d)
	if err != nil {
		return d, fmt.Errorf("read-replicas: %w", err)
	}
	users := cluster.FollowUsers{Users: d.Users.Lines()}
	d.Users = nil // whether they came from the source's files does not matter here
	return users.Apply(d)
}

// forgetFollowed removes a shard's position in another cluster's log, if the backup is one of a standby cluster: the steps of a restore are refused otherwise. The
// caller takes a checkpoint if it has forgotten something.
func (r *restoring) forgetFollowed(e *engine.Engine) (forgotten bool, err error) {
	before := e.Keys().Following()
	if before == nil || r.config.Load().Backup.FollowFrom != "" && before.Cluster == r.plan.Backup.Cluster {
		return false, nil
	}
	index, term, _, _, _ := e.Durable()
	return true, e.Apply(index, term, engine.Follow(before.Index, nil, nil).Seal(engine.Header{Clock: e.Clock()}), nil)
}

// beginFollowing has a shard of a standby cluster note where it is in the source's log.
func (r *restoring) beginFollowing(e *engine.Engine) (begun bool, err error) {
	if r.config.Load().Backup.FollowFrom == "" || e.Keys().Following() != nil {
		return false, nil
	}
	index, term, _, _, _ := e.Durable()
	at := &keyspace.Followed{Cluster: r.plan.Backup.Cluster, Index: index, Term: term, Clock: e.Clock(), Moment: momentOf(r.plan.Backup)}
	return true, e.Apply(index, term, engine.Follow(0, nil, at).Seal(engine.Header{Clock: e.Clock()}), nil)
}

// sourceCopy is the folder in the data folder that has a backup of the source while that is restored, if it comes from a node.
const sourceCopy = "source-backup"

// copySource takes a backup of the cluster that a standby follows directly, unless an interrupted restore has one already.
func copySource(ctx context.Context, c *config.Config, api *cluster.AdminClient) (*backup.Place, error) {
	dir := filepath.Join(c.Load().Dir, sourceCopy)
	bucket := backup.OpenFolder(vfs.Default, dir)
	if place, err := backup.Open(ctx, bucket); err == nil {
		if list, err := place.List(ctx, ""); err == nil && slices.ContainsFunc(list, (*backup.Backup).Whole) {
			return place, nil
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

// dropCopy removes what copySource has stored.
func dropCopy(c *config.Config) error {
	return os.RemoveAll(filepath.Join(c.Load().Dir, sourceCopy))
}
