package agent

import (
	"errors"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// reshardLoop executes the reshard while this node leads the meta group.
func (a *Agent) reshardLoop() {
	for v := range a.opts.Meta.Views(a.ctx, a.opts.Tick) {
		d := v.Metadata
		switch {
		case !a.opts.Meta.Leads():
		case plan.HasForbiddenMoves(d):
			_, err := a.opts.Meta.Update(a.ctx, func(d metadata.Cluster) (metadata.Cluster, error) { return plan.CancelForbiddenMoves(d), nil })
			a.logError("cancel a move out of the backups", err)
		case d.Reshard == nil:
			a.moveMisplacedDatabases(d)
		case d.Reshard.Paused:
		case len(d.Migrations) > 0:
			a.guardPiece(d)
		default:
			a.stepReshard(d)
		}
	}
}

// moveMisplacedDatabases starts the first move that the setting NoBackup of a database requires, and that is possible now. The
// status reports the others.
func (a *Agent) moveMisplacedDatabases(seen *metadata.Cluster) {
	for _, databases := range plan.MisplacedGroups(seen) {
		if seen.CheckMayReshard() != nil {
			return
		}
		sizes := a.sizes.source.Collect(a.ctx, seen, plan.SizesRequest{SlotWeights: true, Databases: databases}, sizesTimeout)
		if a.mayBeImporting(seen, databases, sizes) { // after the sizes, which show that the shards have leaders
			continue
		}
		v, err := a.opts.Meta.Update(a.ctx, func(d metadata.Cluster) (metadata.Cluster, error) {
			if !slices.Contains(plan.MisplacedGroups(&d), databases) || !d.SamePlacements(seen) { // the sizes are outdated
				return d, nil
			}
			return plan.BeginBackupMove(d, databases, sizes, a.opts.Clock().UnixMilli())
		})
		if errors.Is(err, metadata.ErrRefused) {
			continue
		}
		a.logError("move a database for its setting BACKUP", err)
		if err == nil && v.Reshard != nil {
			a.opts.Logger.Info("the setting BACKUP has changed: beginning "+v.Reshard.String(), "event", "reshard")
		}
		return
	}
}

// GuardPiece applies Cluster.GuardPiece with the latest reports.
func (a *Agent) guardPiece(d *metadata.Cluster) {
	sizes := a.sizes.recent(d)
	if plan.GuardPiece(*d, sizes).Reshard == d.Reshard {
		return
	}
	a.opts.Logger.Warn("a piece of the reshard is larger than the room on its nodes; it is canceled", "event", "reshard", "migration", d.Reshard.Piece)
	_, err := a.opts.Meta.Update(a.ctx, func(d metadata.Cluster) (metadata.Cluster, error) { return plan.GuardPiece(d, sizes), nil })
	a.logError("cancel a piece of the reshard", err)
}

// StepReshard measures all nodes, and takes the next step of the reshard if that is possible.
func (a *Agent) stepReshard(seen *metadata.Cluster) {
	in := plan.ReshardInputs{Sizes: a.sizes.source.Collect(a.ctx, seen, plan.ReshardRequest(seen), sizesTimeout), Now: a.opts.Clock().UnixMilli()}
	in.BackupPending = a.opts.BackupPending != nil && a.opts.BackupPending()
	d, err := a.opts.Meta.Update(a.ctx, func(d metadata.Cluster) (metadata.Cluster, error) {
		if d.Reshard == nil || d.Reshard.Piece != seen.Reshard.Piece { // the sizes are outdated
			return d, nil
		}
		next, _ := plan.StepReshard(d, in)
		return next, nil
	})
	a.logError("continue the reshard", err)
	if err == nil && d.Reshard == nil {
		a.opts.Logger.Info("the reshard has ended", "event", "reshard", "shards", len(d.Shards), "canceled", seen.Reshard.Canceled)
	}
}
