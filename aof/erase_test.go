package aof

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The live entries fill their segments, so that copying them would normally not pay.
func TestEraseCarriesEntriesThatFillTheirSegments(t *testing.T) {
	opts, _ := testOptions(vfs.NewMem())
	l := mustOpen(t, opts)
	const count = 40
	for i := uint64(1); i <= count; i++ {
		must(t, l.Shard(1).StoreLog(entry(i, 1)))
	}
	l.Erase()
	must(t, l.Shard(1).CutBelow(1))
	if l.WaitRetired(); !l.Erased() {
		t.Error("the old segments remain")
	}
	must(t, l.Close())
	l = mustOpen(t, opts)
	must(t, state{}.stored(1, count, 1).matches(l.Shard(1)))
	must(t, l.Close())
}

func TestEraseDoesNotCarryALargeEntry(t *testing.T) {
	opts, _ := testOptions(vfs.NewMem())
	l := mustOpen(t, opts)
	large := entry(1, 1)
	large.Data = make([]byte, maxCarry+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(large.Data) // incompressible
	must(t, l.Shard(1).StoreLog(large))
	l.Erase()
	must(t, l.Shard(1).CutBelow(1))
	if l.WaitRetired(); l.Erased() {
		t.Error("the entry was copied")
	}
	must(t, l.Shard(1).StoreLog(entry(2, 1)))
	must(t, l.Shard(1).CutBelow(2))
	if l.WaitRetired(); !l.Erased() {
		t.Error("the segment remains after the entry was truncated")
	}
	must(t, l.Close())
}
