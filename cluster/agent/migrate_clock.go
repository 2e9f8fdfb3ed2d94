package agent

import (
	"context"
	"fmt"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine/command"
)

// shardTime is a reading of a shard's clock, in milliseconds. Its date is the sum of the fields.
type shardTime struct{ steady, offset int64 }

// measureTimeShift returns by how many milliseconds the target's steady time is ahead of the source's. Later corrections of
// either clock do not change that.
func (r *migrationRun) measureTimeShift(ctx context.Context) (int64, error) {
	var readings [3]shardTime
	for i, log := range []control.ShardLog{r.migrator.opts.Source, r.target, r.migrator.opts.Source} {
		replies, err := r.propose(ctx, log, command.SlotsArgs(command.SlotsClock, 0, 0, r.ranges[:1]))
		switch {
		case err != nil:
			return 0, fmt.Errorf("%s: %w", command.SlotsClock, err)
		case len(replies[0].Numbers) < 2:
			return 0, fmt.Errorf("%s: malformed reply", command.SlotsClock)
		}
		readings[i] = shardTime{replies[0].Numbers[0], replies[0].Numbers[1]}
	}
	return timeShift(readings[0], readings[1], readings[2]), nil
}

// timeShift compares a reading of the target's clock with readings of the source's from before and after it. If their dates agree,
// the result keeps the dates of deadlines exactly. Otherwise it keeps TTLs, and errs on the side of longer ones.
func timeShift(before, target, after shardTime) int64 {
	byDates, tolerance := before.offset-target.offset, control.ClockTolerance.Milliseconds()
	if at := target.steady - byDates; before.steady-tolerance <= at && at <= after.steady+tolerance {
		return byDates
	}
	return target.steady - before.steady
}
