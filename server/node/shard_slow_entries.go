package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/server/internal/platform/background"
)

const (
	// slowEntryTime is how long applying an entry may take before a warning is logged.
	slowEntryTime = time.Second
	// slowEntryPollInterval is how often a shard checks which entry is being applied.
	slowEntryPollInterval = 500 * time.Millisecond
)

// logSlowEntries logs a warning when an entry has been running for slowEntryTime, and again whenever that time has
// doubled. If the process is killed during such an entry, the log thus names the command. running is
// engine.Engine.Running.
func logSlowEntries(ctx context.Context, log *slog.Logger, shard uint32, running func(known uint64) (engine.RunningEntry, bool)) {
	var sequence uint64
	var firstSeen time.Time
	var next time.Duration
	for range background.Every(ctx, slowEntryPollInterval, nil) {
		entry, ok := running(sequence)
		switch elapsed := time.Since(firstSeen); {
		case !ok:
		case entry.Sequence != sequence:
			sequence, firstSeen, next = entry.Sequence, time.Now(), slowEntryTime
		case elapsed >= next-slowEntryPollInterval/10: // ticks do not come exactly on time
			log.Warn("a log entry is taking long and blocks its shard", "shard", shard, "index", entry.Index, "command", entry.Command, "db", entry.DB,
				"key", entry.Key, "running", elapsed.Round(slowEntryPollInterval))
			next *= 2
		}
	}
}
