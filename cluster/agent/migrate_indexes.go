package agent

import (
	"context"
	"errors"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// awaitIndexes waits until the target's search indexes have the copied slots, and sends changed records meanwhile.
//
// The first STATE step tells the target that the walk has ended; see keyspace.Keyspace.ImportCatchesUp. The target is
// busy for each further one while it scans. A target that restarts forgets the first, so two in a row must succeed.
func (r *migrationRun) awaitIndexes(ctx context.Context, x *keyspace.SlotExport) error {
	state := [][][]byte{r.stepArgs(command.SlotsState)}
	for accepted, failed := 0, 0; accepted < 2; {
		_, err := r.target.Propose(ctx, state)
		switch {
		case err == nil:
			accepted++
		case errors.Is(err, control.ErrBusy):
			accepted, failed = 0, 0
			if err := r.waitWhileBusy(ctx, err, busyRetryDelay); err != nil {
				return err
			}
			if err := r.sendChanges(ctx, x); err != nil {
				return err
			}
		default:
			if failed++; failed == maxProposals || ctx.Err() != nil {
				return err
			}
		}
	}
	r.migrator.waitReason.Store(nil)
	return nil
}
