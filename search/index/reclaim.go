package index

import (
	"bytes"
	"context"
	"slices"
	"sort"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Pebble compacts a level when it outgrows a fixed size, which leaves an index under constant turnover with more garbage
// than live data. The reclaimer therefore compacts ranges of keys into the bottom level, one at a time, for as long as the
// garbage exceeds a fraction of the tables. The writer never waits for it.

const (
	// The reclaimer works while the garbage, or the tables above the bottom level, exceed 1/busyDivisor of all tables.
	// After idleDelay without a write, it continues until they are below 1/idleDivisor.
	busyDivisor = 5
	idleDivisor = 32
	idleDelay   = 2 * time.Second
	// minReclaimBytes is the least garbage that is worth a compaction.
	minReclaimBytes = 64 << 10
	// maxStepBytes limits the tables of the bottom level that one step selects.
	maxStepBytes = 16 << 20
	// reclaimRetryDelay is the pause after a step that has failed, or that could not free its garbage.
	reclaimRetryDelay = 5 * time.Second
	// The memtable is flushed once it has the removal of more than 1/flushDivisor of the documents, because only the
	// tombstones in tables are measured and reclaimed.
	flushDivisor = 64
)

// DiskUsage is the size of a Store's tables.
type DiskUsage struct {
	Bytes int64
	// Garbage estimates the part of Bytes that belongs to removed documents.
	Garbage int64
}

// tableCensus describes the tables at one point in time.
type tableCensus struct {
	upper, bottom []pebble.SSTableInfo // bottom is in key order
	incomplete    bool                 // Pebble has not yet loaded the statistics of some table

	totalBytes, upperBytes int64
	deletedBytes           int64 // tombstones above the bottom level, and the records that they delete
	pinnedBytes            int64 // the same in the bottom level, where a view has kept them
	staleRowBytes          int64 // earlier versions of partitions of vectors
	deadRowBytes           int64 // removed vectors in current partitions
}

func deletedBytes(t *pebble.SSTableInfo) int64 {
	return int64(t.TableStats.PointDeletionsBytesEstimate + t.TableStats.RangeDeletionsBytesEstimate)
}

func (s *Store) takeCensus() (c tableCensus, err error) {
	levels, err := s.db.SSTables()
	if err != nil {
		return c, err
	}
	c.upper, c.bottom = slices.Concat(levels[:len(levels)-1]...), levels[len(levels)-1]
	for i := range c.upper {
		t := &c.upper[i]
		c.upperBytes, c.deletedBytes = c.upperBytes+int64(t.Size), c.deletedBytes+deletedBytes(t)
		c.incomplete = c.incomplete || t.TableStats.NumEntries == 0
	}
	c.totalBytes = c.upperBytes
	for i := range c.bottom {
		c.totalBytes, c.pinnedBytes = c.totalBytes+int64(c.bottom[i].Size), c.pinnedBytes+deletedBytes(&c.bottom[i])
	}
	for _, x := range s.Indexes() {
		for v := range x.eachVectorIndex {
			rows := v.Rows()
			stored, err := s.db.EstimateDiskUsage(rows.Lower, rows.Upper)
			if err != nil {
				return c, err
			}
			garbage := max(int64(stored)-rows.LiveBytes, 0)
			dead := min(rows.DeadBytes, garbage)
			c.deadRowBytes, c.staleRowBytes = c.deadRowBytes+dead, c.staleRowBytes+garbage-dead
		}
	}
	return c, nil
}

// Maintain measures the tables, and starts to reclaim their garbage if there is enough of it. The writer calls it several
// times per second.
func (s *Store) Maintain() DiskUsage {
	var docs int64
	for _, x := range s.Indexes() {
		docs += x.Docs
	}
	if s.unflushedRemovals.Load() > docs/flushDivisor {
		s.fail(s.StartFlush())
	}
	c, err := s.takeCensus()
	if err != nil { // damage has failed the Store, and other errors pass
		return DiskUsage{Bytes: s.DiskBytes()}
	}
	if !c.incomplete || s.liveBytes == 0 {
		s.liveBytes = max(c.totalBytes-c.deletedBytes-c.pinnedBytes-c.staleRowBytes-c.deadRowBytes, 0)
	}
	if c.exceeds(s.reclaimDivisor()) {
		s.wakeReclaimer()
	}
	return DiskUsage{Bytes: c.totalBytes, Garbage: max(c.totalBytes-s.liveBytes, 0)}
}

func (s *Store) wakeReclaimer() {
	select {
	case s.reclaimWake <- struct{}{}:
	default:
	}
}

func (s *Store) reclaimDivisor() int64 {
	if time.Since(s.opened)-time.Duration(s.lastWrite.Load()) >= idleDelay {
		return idleDivisor
	}
	return busyDivisor
}

// exceeds reports whether compactions may free more than 1/divisor of the tables. Pebble cannot tell which records
// overwrite others, so all tables above the bottom level are suspect.
func (c *tableCensus) exceeds(divisor int64) bool {
	return len(c.upper) > 0 && max(c.upperBytes, c.deletedBytes+c.staleRowBytes) > max(c.totalBytes/divisor, minReclaimBytes)
}

// nextStep returns the range of the upper table that frees the most per byte that is rewritten. Both bounds are inclusive.
func (c *tableCensus) nextStep() (from, to []byte) {
	best := -1.0
	for i := range c.upper {
		t := &c.upper[i]
		first := sort.Search(len(c.bottom), func(j int) bool { return bytes.Compare(c.bottom[j].Largest.UserKey, t.Smallest.UserKey) >= 0 })
		end, overlap := t.Largest.UserKey, int64(0)
		for j := first; j < len(c.bottom) && bytes.Compare(c.bottom[j].Smallest.UserKey, t.Largest.UserKey) <= 0; j++ {
			size := int64(c.bottom[j].Size)
			if j > first && overlap <= maxStepBytes && overlap+size > maxStepBytes || j == first+1 && overlap > maxStepBytes {
				end = c.bottom[j-1].Largest.UserKey
			}
			overlap += size
		}
		if gain := float64(int64(t.Size)+deletedBytes(t)) / float64(overlap+1); gain > best {
			best, from, to = gain, t.Smallest.UserKey, end
		}
	}
	return from, to
}

// reclaim is the reclaimer's goroutine.
func (s *Store) reclaim(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.reclaimWake:
		}
		if s.reclaimExcess(ctx) {
			continue
		}
		select {
		case <-ctx.Done():
		case <-time.After(reclaimRetryDelay):
		}
	}
}

// reclaimExcess compacts until the garbage is within its limit. It returns false if it gives up. Pebble logs the errors.
func (s *Store) reclaimExcess(ctx context.Context) bool {
	c, err := s.takeCensus()
	for err == nil && s.Err() == nil && c.exceeds(s.reclaimDivisor()) {
		before := c
		from, to := c.nextStep()
		if err = s.db.Compact(ctx, from, append(slices.Clip(to), 0), false); err == nil {
			c, err = s.takeCensus()
		}
		// Stale partitions that a view has kept in the bottom level would have every small table compacted at once.
		if c.upperBytes+c.deletedBytes < c.totalBytes/idleDivisor && c.staleRowBytes >= before.staleRowBytes && c.exceeds(busyDivisor) {
			return false
		}
	}
	return err == nil
}
