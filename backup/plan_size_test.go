package backup_test

import (
	"testing"

	"github.com/larder-db/larder/backup"
)

func TestPlanSizeCountsEachObjectOnce(t *testing.T) {
	shard := &backup.Shard{Parts: []backup.Part{{Size: 1000}, {Size: 2000}}, Log: []backup.LogPart{{Size: 100}}}
	own, archived := backup.LogChunk{Size: 100}, backup.LogChunk{Size: 10}
	for want, log := range map[int64][]backup.LogChunk{3000: nil, 3100: {own}, 3110: {own, archived}} {
		plan := backup.Plan{Shards: []backup.ShardPlan{{State: shard, Log: log}}}
		if got := plan.Size(); got != want {
			t.Errorf("with %d chunks to replay: Size() = %d, want %d", len(log), got, want)
		}
	}
}
