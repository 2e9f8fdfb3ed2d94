package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/internal/kv"
)

// listUncached is list with the results of UncachedIter. It closes the iterator.
func listUncached(it *Iter, openErr error) (out []string, err error) {
	if openErr != nil {
		return nil, openErr
	}
	for it.Next() {
		value, err := it.Value()
		if err != nil {
			return nil, errors.Join(err, it.Close())
		}
		p := it.Position()
		out = append(out, fmt.Sprintf("%d/%d/%x %s=%s", p.Namespace, p.Slot, p.Hash, it.Key(), value))
	}
	return out, it.Close()
}

// An open view makes a compaction keep deleted and overwritten records in the same tables as their successors.
func TestUncachedIterHidesOldVersions(t *testing.T) {
	s := open(t, vfs.NewMem())
	defer closeStore(t, s)
	checkpoint(t, s, 1, func(c *Checkpoint) {
		for slot := range uint16(4) {
			setMany(t, c, 0, slot, 150, "old")
		}
	})
	old, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	checkpoint(t, s, 2, func(c *Checkpoint) {
		c.DropSlot(0, 1)
		c.DropSlot(0, 2)
		setMany(t, c, 0, 2, 20, "new")
		setMany(t, c, 0, 3, 70, "new")
	})
	for _, compacted := range []bool{false, true} {
		if compacted {
			if err := s.db.Compact(context.Background(), []byte{kindKeys}, []byte{kindAbove}, false); err != nil {
				t.Fatal(err)
			}
		}
		v, err := s.View()
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range []Range{All(), InSlot(0, 1), InSlot(0, 2), InNamespace(0).From(Position{0, 1, 5 << 20}), InNamespace(1)} {
			got, err := listUncached(v.UncachedIter(r))
			if want := list(t, v, r); err != nil || !slices.Equal(got, want) {
				t.Errorf("compacted: %t, range %x: got %d records and error %v, want %d", compacted, r, len(got), err, len(want))
			}
		}
		v.Close()
	}
}

// seekCounter counts the seeks of an iterator.
type seekCounter struct {
	kv.Iterator
	seeks int
}

func (c *seekCounter) SeekGE(key []byte) bool {
	c.seeks++
	return c.Iterator.SeekGE(key)
}

func TestUncachedIterContinuesAfterAnyError(t *testing.T) {
	countdown := 0
	failing := errorfs.InjectorFunc(func(errorfs.Op) error {
		if isCalledBy("internal/sys/uncached.") {
			if countdown--; countdown == 0 {
				return syscall.EIO
			}
		}
		return nil
	})
	s := openWith(t, Options{FS: errorfs.Wrap(vfs.NewMem(), failing), Dir: "shard", Logger: quiet(), TableSize: 4 << 10, MinValueSize: 80, HoldCompactions: true})
	defer closeStore(t, s)
	for index := range uint64(2) {
		checkpoint(t, s, index+1, func(c *Checkpoint) { setMany(t, c, 0, 0, 200>>index, strings.Repeat("v", int(index))) })
	}
	v, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	want := list(t, v, All())
	for k := 1; countdown <= 0; k++ {
		countdown = k
		it, err := v.UncachedIter(All())
		if err != nil {
			t.Fatal(err)
		}
		pebble := it.it.(*sweepIterator).Iterator
		counted := &seekCounter{Iterator: pebble}
		it.it.(*sweepIterator).Iterator = counted
		if got, err := listUncached(it, nil); err != nil || !slices.Equal(got, want) {
			t.Fatalf("after an error of operation %d: got %d records and error %v, want %d", k, len(got), err, len(want))
		}
		if countdown > 0 && (counted.seeks > 0 || k == 1) {
			t.Errorf("without an error, the iterator has used Pebble: %t, after %d operations", counted.seeks > 0, k-1)
		}
	}
}
