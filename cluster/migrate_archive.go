package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/larder-db/larder/internal/backoff"
)

// Until the target's log is archived up to the handover, a recovery of the target from its backup would lack the slots. The source
// therefore keeps its copy for that long, from which the next attempt can send them again.

// archiveLevel is the feature level from which all nodes serve archiveRoute.
const archiveLevel = 14

const (
	archivePollInterval = 100 * time.Millisecond
	// maxArchiveStall is how long a migration waits for an upload that makes no progress. An unreachable backup location must not
	// keep the cluster from balancing.
	maxArchiveStall = 20 * time.Second
)

// ArchiveProgress has the indexes up to which a shard's leader has applied and archived its log. Both are 0 if it archives nothing.
type ArchiveProgress struct {
	Applied  uint64 `json:"applied"`
	Archived uint64 `json:"archived"`
}

type archiveRequest struct {
	Shard uint32 `json:"shard"`
}

// ArchiveOnLeader calls ControlOptions.Archive on the node that leads a shard according to v.
func (c *Client) ArchiveOnLeader(ctx context.Context, v *View, shard uint32) (p ArchiveProgress, err error) {
	s := v.Shard(shard)
	if s == nil || v.Level < archiveLevel {
		return p, nil
	}
	leader := v.Metadata.Node(s.Leader)
	if leader == nil {
		return p, ErrNoLeader
	}
	return archiveRoute.Call(ctx, c, leader.Peer, archiveRequest{shard})
}

// handleArchive serves another node's Client.ArchiveOnLeader.
func (s *Server) handleArchive(ctx context.Context, q archiveRequest) (ArchiveProgress, error) {
	return s.Archive(ctx, q.Shard)
}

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
			return r.applyOp(ctx, Look{})
		case err == nil && archived >= goal:
			return r.applyOp(ctx, Look{}) // fails if the answer has come from a group that a recovery has founded since
		}
		if err := r.checkStillWanted(); err != nil {
			return err
		}
		if err := backoff.Sleep(ctx, archivePollInterval); err != nil {
			return err
		}
	}
}
