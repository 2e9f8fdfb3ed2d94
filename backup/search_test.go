package backup_test

import (
	"math"
	"testing"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// TestHistoryLogReadsEachEntryOnce checks that iterating over a location's logs yields each entry of each shard once, and
// does not fetch chunks outside the time range.
func TestHistoryLogReadsEachEntryOnce(t *testing.T) {
	from := newSource(t)
	from.entryGap = 1000
	b := &buckettest.Memory{}
	if _, err := backup.Take(t.Context(), from, b, options()); err != nil {
		t.Fatal(err)
	}
	location, err := backup.Open(t.Context(), b)
	if err != nil {
		t.Fatal(err)
	}
	histories, err := location.Histories(t.Context(), "")
	if err != nil || len(histories) != 1 || histories[0].Shards() != 2 {
		t.Fatalf("%d histories, %v", len(histories), err)
	}
	read := func(since, until int64) map[uint32][]uint64 {
		found := map[uint32][]uint64{}
		for e, err := range histories[0].Log(t.Context(), since, until) {
			if err != nil {
				t.Fatal(err)
			}
			found[e.Shard] = append(found[e.Shard], e.Index)
		}
		return found
	}
	all := read(0, math.MaxInt64)
	if len(all) != 2 {
		t.Fatalf("shards: %v", all)
	}
	for shard, indexes := range all {
		for i, index := range indexes {
			if want := uint64(6 + i); index != want || len(indexes) != restorePointIndex-5 {
				t.Errorf("shard %d has the entries %v", shard, indexes)
				break
			}
		}
	}
	before := b.Count()
	if late := read(1_800_000_000_000, math.MaxInt64); len(late) != 0 || b.Count() != before {
		t.Errorf("after the end of the log: got %v, and %d objects were read", late, b.Count()-before)
	}
}
