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

// leaveOtherHistory gives the only node of a cluster a new cluster ID if a copy of its data directory has written to backup-to.
func leaveOtherHistory(ctx context.Context, c *config.Config, o node.Options, log *slog.Logger) error {
	id, known, err := datadir.LoadIdentity(c.Load().Dir)
	isMember := err == nil && known && id.Cluster != "" && id.Restoring == "" && !id.Recovering // opening the node reports the others
	if !isMember || !hasLostClaim(ctx, c.Load(), id, o) {
		return nil
	}
	err = Recover(ctx, c, RecoverOptions{AcceptLoss: true, Clone: true, Out: io.Discard, Files: o.Files, onlyAlone: true}, log)
	if errors.Is(err, errNotAlone) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("a copy of this data directory has written to backup-to, and the node cannot take a new cluster ID: %w", err)
	}
	log.Warn("the data directory is a copy or has been rolled back: it continues under a new cluster ID, and backup-to keeps the other history",
		"event", "recovery", "previous_cluster", id.Cluster)
	return nil
}

// hasLostClaim reports whether backup-to shows within claimTimeout that a copy has written there.
func hasLostClaim(ctx context.Context, v *config.Values, id datadir.Identity, o node.Options) bool {
	if v.Backup.To == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), claimTimeout)
	defer cancel()
	bucket, err := node.OpenBucket(v.Backup.To)
	if err != nil {
		return false
	}
	if o.WrapBucket != nil {
		bucket = o.WrapBucket(bucket)
	}
	location, err := backup.Open(ctx, backup.Patient(bucket))
	if err == nil {
		err = archiver.CheckClaim(ctx, location, v.Dir, id.Cluster, id.Node)
	}
	return errors.Is(err, backup.ErrOtherWriter)
}
