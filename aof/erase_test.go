package aof

import (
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
