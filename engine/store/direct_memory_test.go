package store

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// readsPerLookup reads a sample of the keys under a limit on the indexes, and returns the mean number of reads.
func (f *directFixture) readsPerLookup(limit int64) (reads, extra float64) {
	var before LookupCounts
	var sample []Lookup
	for i := 0; i < len(f.keys); i += 41 {
		sample = append(sample, f.keys[i])
	}
	for range 2 { // the first round loads the indexes, and learns their sizes
		f.store.SetIndexLimit(limit)
		before = f.store.cache.LookupCounts()
		found := 0
		if err := f.store.GetBatch(sample, func(int, []byte) error { found++; return nil }); err != nil || found != len(sample) {
			f.tb.Fatalf("found %d of %d keys: %v", found, len(sample), err)
		}
	}
	after := f.store.cache.LookupCounts()
	if after.InPebble != before.InPebble {
		f.tb.Errorf("with %d bytes, %d lookups were left to Pebble", limit, after.InPebble-before.InPebble)
	}
	return float64(after.Reads-before.Reads) / float64(len(sample)), float64(after.ExtraReads-before.ExtraReads) / float64(len(sample))
}

// Lookups of absent keys stop reading the last level while they are frequent, and its filters are freed when they become rare.
func TestLastLevelFiltersFollowLookupsOfAbsentKeys(t *testing.T) {
	const keys, limit = 60_000, 1 << 20
	f := newDirectFixture(t, Options{FS: vfs.NewMem(), Dir: "db", TableSize: 256 << 10}, keys)
	f.checkpoint(nil, func(int) ([]byte, bool) { return make([]byte, 100), true })
	if err := f.store.Reclaim(context.Background()); err != nil {
		t.Fatal(err)
	}
	var absent []Lookup
	for i := 0; i < keys; i += 41 {
		k := f.keys[i]
		k.Position.Hash ^= 1
		absent = append(absent, k)
	}
	readsPerAbsentKey := func(limit int64) (reads float64) {
		for range 3 {
			f.store.SetIndexLimit(limit)
			before := f.store.cache.LookupCounts().Reads
			if err := f.store.GetBatch(absent, func(int, []byte) error { return errors.New("found an absent key") }); err != nil {
				t.Fatal(err)
			}
			reads = float64(f.store.cache.LookupCounts().Reads-before) / float64(len(absent))
		}
		return reads
	}
	f.readsPerLookup(limit)
	without := f.store.SetIndexLimit(limit)
	if reads, with := readsPerAbsentKey(limit), f.store.SetIndexLimit(limit); reads > 0.05 || with < without+keys {
		t.Errorf("got %.2f reads per absent key with %d bytes, want at most 0.05, and more than %d bytes", reads, with, without+keys)
	}
	small := 2*without + keys
	reads := readsPerAbsentKey(small)
	if usage := f.store.IndexUsage(); reads < 0.2 || reads > 0.9 || usage.Bytes > small/2 || usage.MissingBytes > 0 {
		t.Errorf("with %d bytes: got %.2f reads per absent key and %+v, want some filters in half of the limit, and none missing", small, reads, usage)
	}
	f.readsPerLookup(limit)
	if used := f.store.SetIndexLimit(limit); used != without {
		t.Errorf("got %d bytes after lookups of existing keys, want %d", used, without)
	}
}

// The store has values of 100 bytes, a tenth of which have been overwritten by four checkpoints.
func TestReadsPerLookupRiseGraduallyAsMemoryShrinks(t *testing.T) {
	const keys, checkpoints = 120_000, 4
	f := newDirectFixture(t, Options{FS: vfs.NewMem(), Dir: "db", TableSize: 2 << 20}, keys)
	noise := rand.NewChaCha8([32]byte{})
	write := func(selected func(i int) bool) {
		f.checkpoint(nil, func(i int) (value []byte, changed bool) {
			if changed = selected(i); changed {
				value = make([]byte, 100)
				_, _ = noise.Read(value[1:]) // it never fails
			}
			return value, changed
		})
	}
	write(func(int) bool { return true })
	if err := f.store.Reclaim(context.Background()); err != nil {
		t.Fatal(err)
	}
	for round := range checkpoints {
		write(func(i int) bool { return i%(10*checkpoints) == round })
	}
	previous := 1.0
	for _, c := range []struct{ bytesPerKey, maxReads float64 }{
		{8, 1.08}, {2, 1.08}, {0.5, 1.08}, {0.35, 1.7}, {0.3, 2.1}, {0.2, 4}, {0.01, 2 * (checkpoints + 1)}, {0.5, 1.08},
	} {
		limit := int64(c.bytesPerKey * keys)
		reads, extra := f.readsPerLookup(limit)
		used, missing := f.store.SetIndexLimit(limit), f.store.IndexUsage().MissingBytes
		t.Logf("%v bytes per key: %.2f reads, %d bytes used, %d missing", c.bytesPerKey, reads, used, missing)
		if reads > c.maxReads || reads-extra > 1.08 {
			t.Errorf("%v bytes per key: %.2f reads per lookup, of which %.2f are extra; want at most %v, and one that is not", c.bytesPerKey, reads, extra, c.maxReads)
		}
		if used > limit && c.bytesPerKey > 0.1 || (missing > 0) != (extra > 0) || reads < previous && missing > 0 {
			t.Errorf("%v bytes per key: %d bytes are used and %d missing, with %.2f extra reads", c.bytesPerKey, used, missing, extra)
		}
		previous = reads
	}
}

func TestMeasuredHitsOverruleTheExpectedWarmUp(t *testing.T) {
	const pages = 20 * hitWindow
	cache := NewCache(DefaultCacheSize)
	defer cache.Close()
	cache.SetWarmUp(pages*cachedPageSize, 0)
	tables := &cache.modes.kinds[tableKind]
	for cached := 0; cached < pages*9/10; { // the page cache keeps every page
		hits := hitWindow * cached / pages
		tables.observe(hitCount{hitWindow, hits})
		if cached += hitWindow - hits; cache.ReadMetrics().Tables.Direct {
			t.Fatalf("direct reads began with %d of %d pages cached", cached, pages)
		}
	}
	misses := 0
	for ; !cache.ReadMetrics().Tables.Direct; misses += hitWindow { // the memory has been taken away
		if tables.observe(hitCount{hitWindow, 0}); misses > pages {
			t.Fatalf("reads are still buffered after %d misses in %d pages", misses, pages)
		}
	}
	if misses < pages/2 {
		t.Errorf("direct reads began after %d misses, before half of the %d pages could be loaded again", misses, pages)
	}
}
