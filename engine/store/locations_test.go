package store

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/larder-db/larder/internal/test/long"
)

func numberedLookups(n int) (lookups []Lookup) {
	for i := range n {
		lookups = append(lookups, Lookup{Position{Hash: uint64(i) * 7919}, fmt.Append(nil, "key", i)})
	}
	return lookups
}

// writeVersion commits a checkpoint that gives each key a value in a value file, which reads as the number version.
func writeVersion(t *testing.T, s *Store, lookups []Lookup, version int) {
	t.Helper()
	checkpoint(t, s, uint64(version), func(c *Checkpoint) {
		for _, l := range lookups {
			set(t, c, l.Position, string(l.Key), fmt.Sprintf("%0100d", version), 0)
		}
	})
}

// oldestVersion returns the lowest version among the keys.
func oldestVersion(t *testing.T, s *Store, lookups []Lookup) int {
	oldest, found := 1<<30, 0
	if err := s.GetBatch(lookups, func(_ int, value []byte) error {
		version, err := strconv.Atoi(string(value))
		oldest, found = min(oldest, version), found+1
		return err
	}); err != nil || found != len(lookups) {
		t.Errorf("found %d of %d keys: %v", found, len(lookups), err)
	}
	return oldest
}

func TestCachedLocationsSaveSeeks(t *testing.T) {
	s := openWith(t, smallOptions(vfs.NewMem()))
	defer closeStore(t, s)
	lookups := numberedLookups(20_000)
	wantCached := func(when string, minShare float64) {
		t.Helper()
		files, cached := s.values.acquire(), 0
		defer files.release()
		for _, l := range lookups {
			if _, ok := files.locateCached(l.Position); ok {
				cached++
			}
		}
		if share := float64(cached) / float64(len(lookups)); share < minShare {
			t.Errorf("%s, %.2f of the keys are cached, want at least %.2f", when, share, minShare)
		}
	}
	s.SetLocationLimit(1 << 20)
	writeVersion(t, s, lookups, 1)
	wantCached("after a checkpoint", 0.93)

	writeVersion(t, s, lookups[:15_000], 2)
	if err := s.CollectGarbage(context.Background(), 0); err != nil {
		t.Fatal(err)
	}
	wantCached("after garbage collection", 0.93)

	if used := s.SetLocationLimit(100_000); used > 100_000 {
		t.Errorf("the cache uses %d bytes, want at most 100000", used)
	}
	s.SetLocationLimit(0)
	s.SetLocationLimit(1 << 20)
	oldestVersion(t, s, lookups)
	wantCached("after reads", 0.93)
}

func TestReplacementEmptiesTheLocationCache(t *testing.T) {
	source, target := openWith(t, smallOptions(vfs.NewMem())), openWith(t, smallOptions(vfs.NewMem()))
	defer closeStore(t, source)
	defer closeStore(t, target)
	lookups := numberedLookups(10)
	target.SetLocationLimit(1 << 20)
	writeVersion(t, target, lookups, 1)
	writeVersion(t, source, lookups, 2)
	r := stage(t, target, source)
	if err := r.Shut(context.Background()); err != nil {
		t.Fatal(err)
	}
	if err := r.Commit(); err != nil {
		t.Fatal(err)
	}
	if got := oldestVersion(t, target, lookups); got != 2 {
		t.Errorf("read version %d, want 2", got)
	}
}

func TestCachedLocationsAreNeverOutdated(t *testing.T) {
	s := openWith(t, smallOptions(vfs.NewMem()))
	defer closeStore(t, s)
	s.SetLocationLimit(locationParts * bucketSize) // too small for all keys, so readers keep adding entries
	lookups := numberedLookups(600)
	writeVersion(t, s, lookups, 1)
	versions := long.Shrink(40, 8)
	var committed atomic.Int64
	var readers sync.WaitGroup
	defer readers.Wait()
	defer committed.Store(int64(versions))
	for range 2 {
		readers.Go(func() {
			for want := 0; want < versions && !t.Failed(); {
				want = int(committed.Load())
				if got := oldestVersion(t, s, lookups); got < want {
					t.Errorf("read version %d after the commit of version %d", got, want)
				}
			}
		})
	}
	for version := 2; version <= versions; version++ {
		writeVersion(t, s, lookups, version)
		committed.Store(int64(version))
	}
}
