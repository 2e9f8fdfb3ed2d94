package cluster

import (
	"errors"
	"slices"
)

// reshardLoop executes the reshard while this node leads the meta group.
func (a *Agent) reshardLoop() {
	for v := range a.opts.Meta.Views(a.ctx, a.opts.Tick) {
		d := v.Metadata
		switch {
		case !a.opts.Meta.Leads():
		case d.hasForbiddenMoves():
			_, err := a.opts.Meta.Update(a.ctx, func(d Document) (Document, error) { return d.cancelForbiddenMoves(), nil })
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
func (a *Agent) moveMisplacedDatabases(seen *Document) {
	for _, databases := range seen.misplacedGroups() {
		if seen.checkMayReshard() != nil {
			return
		}
		sizes := a.sizes.source.collect(a.ctx, seen, SizesRequest{SlotWeights: true, Databases: databases}, sizesTimeout)
		if a.mayBeImporting(seen, databases, sizes) { // after the sizes, which show that the shards have leaders
			continue
		}
		v, err := a.opts.Meta.Update(a.ctx, func(d Document) (Document, error) {
			if !slices.Contains(d.misplacedGroups(), databases) || !d.SamePlacements(seen) { // the sizes are outdated
				return d, nil
			}
			return d.beginBackupMove(databases, sizes, a.opts.Clock().UnixMilli())
		})
		if errors.Is(err, ErrRefused) {
			continue
		}
		a.logError("move a database for its setting BACKUP", err)
		if err == nil && v.Reshard != nil {
			a.opts.Logger.Info("the setting BACKUP has changed: beginning "+v.Reshard.String(), "event", "reshard")
		}
		return
	}
}

// guardPiece applies Document.guardPiece with the latest reports.
func (a *Agent) guardPiece(d *Document) {
	sizes := a.sizes.recent(d)
	if d.guardPiece(sizes).Reshard == d.Reshard {
		return
	}
	a.opts.Logger.Warn("a piece of the reshard is larger than the room on its nodes; it is canceled", "event", "reshard", "migration", d.Reshard.Piece)
	_, err := a.opts.Meta.Update(a.ctx, func(d Document) (Document, error) { return d.guardPiece(sizes), nil })
	a.logError("cancel a piece of the reshard", err)
}

// stepReshard measures all nodes, and takes the next step of the reshard if that is possible.
func (a *Agent) stepReshard(seen *Document) {
	in := reshardInputs{sizes: a.sizes.source.collect(a.ctx, seen, seen.reshardRequest(), sizesTimeout), now: a.opts.Clock().UnixMilli()}
	in.backupPending = a.opts.BackupPending != nil && a.opts.BackupPending()
	d, err := a.opts.Meta.Update(a.ctx, func(d Document) (Document, error) {
		if d.Reshard == nil || d.Reshard.Piece != seen.Reshard.Piece { // the sizes are outdated
			return d, nil
		}
		next, _ := d.stepReshard(in)
		return next, nil
	})
	a.logError("continue the reshard", err)
	if err == nil && d.Reshard == nil {
		a.opts.Logger.Info("the reshard has ended", "event", "reshard", "shards", len(d.Shards), "canceled", seen.Reshard.Canceled)
	}
}
