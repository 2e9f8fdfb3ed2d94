package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Releases up to 0.9.0 have left a range deletion for each deleted collection.
func TestLookupsBetweenRangeDeletionsStayDirect(t *testing.T) {
	const collections = 1000
	// A compaction would remove the range deletions, and replace tables during the lookups.
	s := openWith(t, Options{FS: vfs.NewMem(), Dir: "shard", TableSize: 4 << 10, HoldCompactions: true})
	defer closeStore(t, s)
	s.SetIndexLimit(1 << 20)
	node := func(i int) Position { return Position{Nodes, uint16(i / 4), uint64(i) << 27} }
	checkpoint(t, s, 1, func(c *Checkpoint) {
		for i := range collections {
			set(t, c, node(i), "", "leaf", 0)
		}
	})
	checkpoint(t, s, 2, func(c *Checkpoint) {
		for i := 1; i < collections; i += 2 {
			c.DropRun(Nodes, node(i).Slot, node(i).Hash, node(i+1).Hash)
		}
	})
	for parity, want := range []int{collections / 2, 0} {
		var lookups []Lookup
		for i := parity; i < collections; i += 2 {
			lookups = append(lookups, Lookup{Position: node(i)})
		}
		found, before := 0, s.cache.LookupCounts().Direct
		if err := s.GetBatch(lookups, func(int, []byte) error { found++; return nil }); err != nil {
			t.Fatal(err)
		}
		if direct := s.cache.LookupCounts().Direct - before; found != want || direct != int64(want) {
			t.Errorf("found %d nodes with %d direct lookups, want %d of both", found, direct, want)
		}
	}
}

// A compaction that ends a table at a key leaves the rest of a range deletion to the next table.
func TestDeletedRangeBeginsWithinAPosition(t *testing.T) {
	at := func(hash uint64) Position { return Position{1, 7, hash} }
	var d deletedRanges
	d.add(appendRecordKey(nil, at(10), []byte("key")), appendPosition(nil, at(20)))
	for hash, want := range map[uint64]bool{9: false, 10: true, 19: true, 20: false} {
		if got := d.contains(appendPosition(nil, at(hash))); got != want {
			t.Errorf("the range contains position %d: %v, want %v", hash, got, want)
		}
	}
}

func TestDeletedRangesAreBounded(t *testing.T) {
	const slots, perSlot = 8, maxExactDeletions / 2
	key := func(slot uint16, hash uint64) []byte { return appendPosition(nil, Position{Nodes, slot, hash}) }
	var d deletedRanges
	for slot := range uint16(slots) {
		for i := range uint64(perSlot) {
			d.add(key(slot, 10+2*i), key(slot, 11+2*i))
		}
	}
	if got := len(d.ends) / 2; got > maxExactDeletions+slots {
		t.Errorf("%d ranges are in memory", got)
	}
	for slot := range uint16(slots) {
		for i := range uint64(perSlot) {
			if !d.contains(key(slot, 10+2*i)) || slot == 0 && d.contains(key(slot, 11+2*i)) {
				t.Fatalf("range %d of slot %d has wrong bounds", i, slot)
			}
		}
		if d.contains(key(slot, 9)) {
			t.Errorf("the older nodes of slot %d count as deleted", slot)
		}
	}
}
