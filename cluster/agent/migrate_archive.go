package agent

import (
	"context"
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/backoff"
)

const (
	archivePollInterval = 100 * time.Millisecond
	// maxArchiveStall is how long a migration waits for an upload that makes no progress. An unreachable backup location must not
	// keep the cluster from balancing.
	maxArchiveStall = 20 * time.Second
)

// awaitArchive waits until the target has archived the entries that it has now. It fails if the target has no leader for
// maxArchiveStall, or has been recovered.
func (r *migrationRun) awaitArchive(ctx context.Context) error {
	o := &r.migrator.opts
	if o.Archive == nil {
		return nil
	}
	var goal, archived uint64
	for lastProgress := o.Clock(); ; {
		p, err := o.Archive(ctx, r.m.To)
		if err == nil && p.Applied == 0 {
			return nil
		}
		if err == nil && (goal == 0 || p.Archived > archived) {
			archived, lastProgress = p.Archived, o.Clock()
			if goal == 0 {
				goal = p.Applied
			}
		}
		isStalled := o.Clock().Sub(lastProgress) > maxArchiveStall
		switch {
		case err != nil && isStalled:
			return fmt.Errorf("archive the target's log: %w", err)
		case err == nil && isStalled:
			o.Logger.Warn("the target's log is not archived, and the source drops its copy of the slots", "migration", r.m.ID, "shard", r.m.To)
			return r.applyOp(ctx, metadata.Look{})
		case err == nil && archived >= goal:
			return r.applyOp(ctx, metadata.Look{}) // fails if the answer has come from a group that a recovery has founded since
		}
		if err := r.checkStillWanted(); err != nil {
			return err
		}
		if err := backoff.Sleep(ctx, archivePollInterval); err != nil {
			return err
		}
	}
}
