package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/storage/archiver"
	"github.com/larder-db/larder/server/node"
)

// A single node that was copied, or rolled back to a snapshot of its volume, would reuse the indexes and terms of entries that are
// already archived. Its claim at backup-to shows that. It then continues as a new cluster, as after a restore.

// claimTimeout is how long a start waits for backup-to. The running node checks its claim again before it writes there.
const claimTimeout = time.Second

var errNotAlone = errors.New("the cluster has other nodes")

// leaveOtherHistory gives the only node of a cluster a new cluster ID if a copy of its data directory has written to backup-to, or if
// the directory was copied from a running node.
func leaveOtherHistory(ctx context.Context, c *config.Config, o node.Options, log *slog.Logger) error {
	v := c.Load()
	id, known, err := datadir.LoadIdentity(v.Dir)
	isMember := err == nil && known && id.Cluster != "" && id.Restoring == "" && !id.Recovering // opening the node reports the others
	if !isMember {
		return nil
	}
	stopped := archiver.StoppedNode{Dir: v.Dir, Cluster: id.Cluster, Node: id.Node, IsCopy: o.Files == nil && datadir.IsCopy(v.Dir)}
	if !hasForked(ctx, v.Backup.To, stopped, o) {
		return nil
	}
	err = Recover(ctx, c, RecoverOptions{AcceptLoss: true, Clone: true, Out: io.Discard, Files: o.Files, onlyAlone: true}, log)
	if errors.Is(err, errNotAlone) {
		return nil
	}
	if err == nil {
		err = stopped.SaveFork()
	}
	if err != nil {
		return fmt.Errorf("another copy of this data directory uses backup-to, and the node cannot take a new cluster ID: %w", err)
	}
	log.Warn("the data directory is a copy or has been rolled back: it continues under a new cluster ID, and backup-to keeps the other history",
		"event", "recovery", "previous_cluster", id.Cluster)
	return nil
}

// hasForked calls archiver.StoppedNode.HasForked for backup-to, and waits for at most claimTimeout.
func hasForked(ctx context.Context, to string, n archiver.StoppedNode, o node.Options) bool {
	if to == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), claimTimeout)
	defer cancel()
	bucket, err := node.OpenBucket(to)
	if err != nil {
		return n.HasForked(ctx, nil, to)
	}
	if o.WrapBucket != nil {
		bucket = o.WrapBucket(bucket)
	}
	location, _ := backup.Open(ctx, backup.Patient(bucket)) // the running node reports the error
	return n.HasForked(ctx, location, to)
}
