package store

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/test/long"
)

const sweepSlots, sweepSlotKeys = 6, 150

// changeRandomly commits a checkpoint that drops slots, and sets and deletes keys.
func changeRandomly(t *testing.T, s *Store, index uint64, random *rand.Rand) {
	checkpoint(t, s, index, func(c *Checkpoint) {
		if random.IntN(2) == 0 {
			c.DropSlot(0, uint16(random.IntN(sweepSlots)))
		}
		share := random.Float64()
		for n := range sweepSlots * sweepSlotKeys {
			p, key := Position{0, uint16(n / sweepSlotKeys), uint64(n%sweepSlotKeys) << 20}, fmt.Sprint("k", n)
			switch {
			case random.Float64() > share:
			case random.IntN(4) == 0:
				if err := c.Delete(p, []byte(key)); err != nil {
					t.Fatal(err)
				}
			default:
				set(t, c, p, key, strings.Repeat(fmt.Sprint(index), random.IntN(120)+20), 0)
			}
		}
	})
}

// Random movements give the records of Pebble's iterator, also after read errors and beside checkpoints and compactions.
func TestSweepIteratorMatchesPebble(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	merged := 0
	for seed := range uint64(long.Shrink(long.Or(300, 40), 12)) {
		random := rand.New(rand.NewPCG(seed, 0))
		var countdown atomic.Int64 // compactions read through the injector too
		failing := errorfs.InjectorFunc(func(errorfs.Op) error {
			if isCalledBy("internal/sys/uncached.") && countdown.Add(-1) == 0 {
				return syscall.EIO
			}
			return nil
		})
		s := openWith(t, Options{FS: errorfs.Wrap(vfs.NewMem(), failing), Dir: "shard", Logger: quiet(), TableSize: 4 << 10, MinValueSize: 80})
		for index := uint64(1); index < 12; index += 2 {
			changeRandomly(t, s, index, random)
			v, err := s.View()
			if err != nil {
				t.Fatal(err)
			}
			interruption := random.IntN(200)
			countdown.Store(int64(random.IntN(150)))
			merged += compareMovements(t, v, random, func(step int) {
				switch {
				case step != interruption:
				case step%2 == 0:
					changeRandomly(t, s, index+1, random)
				default:
					if err := s.db.Compact(context.Background(), []byte{kindKeys}, []byte{kindAbove}, false); err != nil {
						t.Fatal(err)
					}
				}
			})
			v.Close()
		}
		closeStore(t, s) // its garbage collection has such iterators too
		if n := s.cache.limitedSweeps.Load(); n != 0 {
			t.Fatalf("seed %d: %d iterators are counted as open", seed, n)
		}
	}
	if merged == 0 {
		t.Error("no record came from the merger")
	}
}

// compareMovements moves a sweepIterator and Pebble's iterator alike. It returns the number of steps that the former has merged.
func compareMovements(t *testing.T, v *View, random *rand.Rand, beforeStep func(step int)) (merged int) {
	bounds := []Range{All(), InSlot(0, 2), InNamespace(0).From(Position{0, 1, 5 << 20})}[random.IntN(3)]
	got, err := v.store.newSweepReader(v, bounds, sweepOptions{stepsThroughPebble: random.IntN(2) * random.IntN(10), isUnlimited: random.IntN(2) == 0})
	if err != nil {
		t.Fatal(err)
	}
	defer got.close(new(error))
	want, err := v.store.newReader(v, &pebble.IterOptions{LowerBound: bounds.from, UpperBound: bounds.to})
	if err != nil {
		t.Fatal(err)
	}
	defer want.close(new(error))

	move, target := kv.Iterator.First, 0
	for step := range 100 {
		beforeStep(step)
		gotValid, wantValid := move(got.it), move(want.it)
		if gotValid != wantValid || got.it.Valid() != wantValid || got.it.Error() != nil {
			t.Fatalf("step %d: valid = %t with error %v, want %t", step, gotValid, got.it.Error(), wantValid)
		}
		if wantValid {
			if !bytes.Equal(got.it.Key(), want.it.Key()) || !bytes.Equal(got.it.Value(), want.it.Value()) {
				t.Fatalf("step %d: got %x = %q, want %x = %q", step, got.it.Key(), got.it.Value(), want.it.Key(), want.it.Value())
			}
			p := decodePosition(want.it.Key())
			target = int(p.Slot)*sweepSlotKeys + int(p.Hash>>20)
		}
		if got.it.(*sweepIterator).state == sweepMerging {
			merged++
		}
		switch n := random.IntN(200); {
		case n < 100 && wantValid:
			move = kv.Iterator.Next
			continue
		case n == 100 && wantValid:
			move = kv.Iterator.Prev
			continue
		case n == 101:
			target = max(target-random.IntN(9), 0)
		default:
			target += random.IntN(1 << random.IntN(8))
		}
		key := appendPosition(nil, Position{0, uint16(target / sweepSlotKeys), uint64(target%sweepSlotKeys) << 20})
		move = func(it kv.Iterator) bool { return it.SeekGE(key) }
	}
	return merged
}

func TestLongIterationsLeaveTheBlockCache(t *testing.T) {
	const keys = 4 * longIteration
	s := openWith(t, Options{FS: vfs.NewMem(), Dir: "shard", Logger: quiet(), MinValueSize: 30, HoldCompactions: true})
	defer closeStore(t, s)
	checkpoint(t, s, 1, func(c *Checkpoint) { setMany(t, c, 0, 0, keys, "old") })
	checkpoint(t, s, 2, func(c *Checkpoint) { setMany(t, c, 0, 0, 10, "new") })
	v, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	cacheLookups := func(run func()) int64 {
		before := s.cache.Metrics()
		run()
		after := s.cache.Metrics()
		return after.Hits + after.Misses - before.Hits - before.Misses
	}

	// The iterators stay open, so the last one exceeds the limit.
	var iters []*Iter
	var lookups []int64
	for range maxLimitedSweeps + 1 {
		it, err := v.Iter(All())
		if err != nil {
			t.Fatal(err)
		}
		count := 0
		iters, lookups = append(iters, it), append(lookups, cacheLookups(func() {
			for it.Next() {
				count++
			}
		}))
		if count != keys {
			t.Errorf("got %d records, want %d", count, keys)
		}
	}
	for _, it := range iters {
		if err := it.Close(); err != nil {
			t.Fatal(err)
		}
	}
	v.Close()
	throughPebble := lookups[maxLimitedSweeps]
	if got := lookups[maxLimitedSweeps-1]; got > throughPebble/2 {
		t.Errorf("a long iteration looks up %d blocks in the cache, want at most half of %d", got, throughPebble)
	}

	if got := cacheLookups(func() { err = s.rewriteFilesWithGarbage(t.Context(), time.Minute) }); err != nil || got > throughPebble/2 {
		t.Errorf("garbage collection looks up %d blocks in the cache, want at most half of %d; error: %v", got, throughPebble, err)
	}
	if s.collector.passes.Load() == 0 {
		t.Error("no pass has run")
	}
}
