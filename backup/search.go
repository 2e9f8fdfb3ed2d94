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

// Log yields the entries of the listed logs, shard by shard, skipping holes and abandoned branches. It omits chunks that end
// before since or begin after until, both in Unix milliseconds; it does not filter individual entries.
func (h *History) Log(ctx context.Context, since, until int64) iter.Seq2[FoundEntry, error] {
	return func(yield func(FoundEntry, error) bool) {
		for _, shard := range slices.Sorted(maps.Keys(h.chains)) {
			for _, r := range h.chains[shard].runs {
				log := chunksWithin(r.log, h.corrections[shard], since, until)
				if len(log) == 0 {
					continue
				}
				for e, err := range h.location.Entries(ctx, log, log[0].First-1, 0) {
					if e.Index > r.last.Index {
						break
					}
					if !yield(FoundEntry{shard, e}, err) || err != nil {
						return
					}
				}
			}
		}
	}
}

// EntriesBefore yields the listed entries of a shard up to about an index, for a search that prefers near ones. It reads a growing number of
// chunks at a time, each group in order. It skips the rest of a group after an error.
func (h *History) EntriesBefore(ctx context.Context, shard uint32, index uint64) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for _, r := range slices.Backward(h.chainOf(shard).runs) {
			end := len(r.log)
			for end > 0 && r.log[end-1].First > index {
				end--
			}
			for size := 1; end > 0; size *= 2 {
				group := r.log[max(end-size, 0):end]
				for e, err := range h.location.Entries(ctx, group, group[0].First-1, 0) {
					if err != nil {
						break
					}
					if !yield(e) {
						return
					}
				}
				end -= len(group)
			}
		}
	}
}

// chunksWithin returns the chunks of a run from the first to the last that may have entries dated from since to until. corrections
// are those of the shard.
func chunksWithin(log []LogChunk, corrections []correction, since, until int64) []LogChunk {
	first, end := 0, 0
	for i := range log {
		if !datesOfChunk(log, i, corrections).overlaps(since, until) {
			continue
		}
		if end == 0 {
			first = i
		}
		end = i + 1
	}
	return log[first:end]
}

// datesOfChunk returns a range that includes the dates of the entries in log[i]. log is from one run.
func datesOfChunk(log []LogChunk, i int, corrections []correction) dateRange {
	dates := dateRange{-never, log[i].Clock}
	if i > 0 {
		dates.from = min(log[i-1].Clock, log[i].Clock)
	}
	dates.extendOver(corrections, log[i].First-1, log[i].Last)
	return dates
}

// Shards returns the number of shards that appear in the cluster's backups or were added after one. The log must have been listed.
func (h *History) Shards() int { return len(h.chains) }
