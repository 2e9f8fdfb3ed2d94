package recovery

import (
	"context"
	"fmt"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
)

// restoreFrontBytes bounds the memory for the keys of a shard that is being restored.
const restoreFrontBytes = 256 << 20

// replayLog applies the archived entries after the engine's checkpoint, up to the shard's cut. It fails if the log ends
// before a cut that is given as an index.
func (r *restoreJob) replayLog(ctx context.Context, e *engine.Engine, s *backup.ShardPlan) error {
	index, _, _, _, _ := e.Durable()
	cut := r.id.Goal.Cuts[s.State.ID]
	if r.id.Goal.Fixed || cut.Index > 0 && index >= cut.Index || cut.Index == 0 && len(s.Log) == 0 {
		return nil
	}
	if err := backup.ApplyEntries(e, r.plan.PlannedEntries(ctx, s), nil); err != nil {
		return err
	}
	if index, _, _, _, _ = e.Durable(); index < cut.Index {
		return fmt.Errorf("%w: the log ends at entry %d, but the restore needs it up to entry %d", backup.ErrDamaged, index, cut.Index)
	}
	return nil
}
