package store

import (
	"github.com/cockroachdb/pebble/v2"
)

// Usage divides the size of a store into live data and garbage. The sizes are estimates, in bytes.
type Usage struct {
	Index        uint64 // of the checkpoint that the estimate describes
	LiveTables   int64
	LiveValues   int64 // in value files
	TableGarbage int64
	ValueGarbage int64
	// Expansion is the disk space that a byte of keys and values has taken in recent checkpoints.
	Expansion float64
	// Settled reports that the estimate is based on current statistics of all files. They follow shortly after each
	// checkpoint and compaction. Until then, the live data is overestimated.
	Settled bool
}

// Live returns the size that the store would have without garbage.
func (u Usage) Live() int64 { return u.LiveTables + u.LiveValues }

// Usage estimates the live data and the garbage of the store, given the number of its keys and nodes. It does no I/O.
// ok is false if a checkpoint is being committed.
//
// The tables hold more entries than there are records. The surplus is garbage, whether it was overwritten, deleted or
// dropped. The estimate assumes that it has the average size, so its error vanishes with the garbage.
func (s *Store) Usage(records int64) (u Usage, ok bool) {
	commits := s.space.commits.Load()
	if s.usable() != nil || commits%2 == 1 {
		return u, false
	}
	meta, _ := s.Meta()
	surveyed := s.collector.surveyCredit.Load() == 0 && !s.collector.surveying.Load()
	set := s.values.current.Load()
	keys, due, err := s.tableTotals()
	if err != nil || set.uncommitted || s.space.commits.Load() != commits {
		return u, false
	}
	u.Index, u.Expansion = meta.Index, s.space.expansion()
	u.Settled = keys.unknownBytes+due.unknownBytes == 0 && (surveyed || len(set.files) == 0)
	u.LiveTables = keys.liveBytes(records) + due.liveBytes(due.entries-2*due.deletions)
	u.TableGarbage = keys.bytes + keys.unknownBytes + due.bytes + due.unknownBytes - u.LiveTables
	u.ValueGarbage, _ = set.garbage()
	u.LiveValues = set.bytes - u.ValueGarbage
	return u, true
}

// tableTotals sums the statistics of some tables.
type tableTotals struct {
	bytes                int64 // of the tables whose statistics are loaded
	unknownBytes         int64 // of the others
	entries, deletions   int64 // entries include deletions
	keyBytes, valueBytes int64 // before compression
}

// tableTotals returns the totals for the tables of keys and for those of the deadline index.
func (s *Store) tableTotals() (keys, due tableTotals, err error) {
	err = s.eachTable(func(t *pebble.SSTableInfo) {
		if t.Smallest.UserKey[0] < kindDue {
			keys.add(t)
		} else {
			due.add(t)
		}
	})
	return keys, due, err
}

// eachTable calls fn for all current tables. It does no I/O.
func (s *Store) eachTable(fn func(*pebble.SSTableInfo)) (err error) {
	defer s.recovered("list tables", &err)
	levels, err := s.db.SSTables()
	for _, tables := range levels {
		for i := range tables {
			fn(&tables[i])
		}
	}
	return err
}

func (t *tableTotals) add(table *pebble.SSTableInfo) {
	stats := &table.TableStats
	if stats.NumEntries == 0 {
		t.unknownBytes += int64(table.Size)
		return
	}
	t.bytes += int64(table.Size)
	t.entries += int64(stats.NumEntries)
	t.deletions += int64(stats.NumDeletions)
	t.keyBytes += int64(stats.RawKeySize)
	t.valueBytes += int64(stats.RawValueSize)
}

// recordBytes returns the average size of an entry that is not a deletion, after compression.
func (t *tableTotals) recordBytes() float64 {
	if t.entries <= t.deletions {
		return 0
	}
	raw := float64(t.keyBytes)/float64(t.entries) + float64(t.valueBytes)/float64(t.entries-t.deletions)
	return raw * float64(t.bytes) / float64(t.keyBytes+t.valueBytes+1)
}

// liveBytes returns the part of the tables that the given number of records occupies.
func (t *tableTotals) liveBytes(records int64) int64 {
	return min(int64(float64(max(records, 0))*t.recordBytes()), t.bytes) + t.unknownBytes
}
