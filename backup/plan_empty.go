package backup

import (
	"context"
	"math"
)

// StartsEmpty reports whether a recovery has emptied the shard since the backup, so that the plan replays the log from there.
func (s *ShardPlan) StartsEmpty() bool { return s.State.Index > 0 && !s.State.HasSnapshot() }

// findEmptyStart returns the index and the date of the last empty start between a snapshot and a target that is a date or the newest
// state. It returns the zero value if there is none. A recovery counts from its last step on: until then, the shard has served no
// client, and may not have its slots.
func (h *History) findEmptyStart(ctx context.Context, snapshot *Shard, q request) (logPoint, error) {
	c := h.chainOf(snapshot.ID)
	includes := func(entry logPoint) bool {
		return q.at == nil || !h.timeline.cutAt(snapshot.ID, *q.at).isBefore(entry.index, entry.clock)
	}
	for upTo := uint64(math.MaxUint64); ; {
		r := c.emptyStartBetween(snapshot.Index, upTo)
		if r == nil {
			return logPoint{}, nil
		}
		upTo = r.first.Index - 1
		if before := c.runBefore(r); before != nil && !includes(logPoint{before.last.Index, before.endClock + 1}) {
			continue // the target does not depend on this run, which may be damaged
		}
		step, hasEnded, err := h.findStep(ctx, r.log, slotStep.endsRecovery)
		if err != nil {
			return logPoint{}, err
		}
		var end logPoint
		switch {
		case hasEnded:
			end = logPoint{step.before.index + 1, step.clock}
		case !r.isComplete: // the end is in the hole, which the plan reports
			end = logPoint{r.last.Index, r.endClock + 1}
		}
		if end.index > 0 && includes(end) {
			return logPoint{r.first.Index, end.clock}, nil
		}
	}
}
