package backup

import (
	"context"
	"iter"
	"maps"
	"slices"
)

// FoundEntry is a log entry with the ID of its shard.
type FoundEntry struct {
	Shard uint32
	Entry
}

// Log yields the entries of the listed logs, shard by shard, skipping holes and side branches. It omits chunks that end
// before since or begin after until, both in Unix milliseconds; it does not filter individual entries.
func (h *History) Log(ctx context.Context, since, until int64) iter.Seq2[FoundEntry, error] {
	return func(yield func(FoundEntry, error) bool) {
		for _, shard := range slices.Sorted(maps.Keys(h.shards)) {
			for _, r := range h.shards[shard] {
				if r.sideBranch {
					continue
				}
				log := chunksWithin(r.log, since, until)
				if len(log) == 0 {
					continue
				}
				for e, err := range h.place.Entries(ctx, log, log[0].First-1, 0) {
					if !yield(FoundEntry{shard, e}, err) || err != nil {
						return
					}
				}
			}
		}
	}
}

// chunksWithin drops the chunks that end before since or begin after until. log must be from one run, in which clocks
// never decrease.
func chunksWithin(log []Stretch, since, until int64) []Stretch {
	for len(log) > 0 && log[0].Clock < since {
		log = log[1:]
	}
	for i := range log {
		if i > 0 && log[i-1].Clock > until {
			return log[:i]
		}
	}
	return log
}

// Shards returns the number of shards that appear in the cluster's backups or were added after one. The log must have been listed.
func (h *History) Shards() int { return len(h.shards) }
