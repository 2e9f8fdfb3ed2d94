package front

import (
	"bytes"
	"os"
	"syscall"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

func usePrivateMapping(t *testing.T) {
	if _, err := openPagemap(); err != nil {
		t.Skip(err)
	}
	mapsPrivately = func(*os.File) bool { return true }
	t.Cleanup(func() { mapsPrivately = mayCopyOnWrite })
}

func TestPrivatelyMappedSpill(t *testing.T) {
	long.Costly(t, "repeats two large tests with another kind of mapping")
	usePrivateMapping(t)
	t.Run("model", TestSpillingFrontMatchesModel)
	t.Run("limit", TestDirtyEntriesBeyondTheLimitLeaveMemory)
}

// spillBlocks spills count blocks, each filled with its number.
func spillBlocks(t *testing.T, f *Front, count, size int) (blocks []Ref) {
	for i := range count {
		r, err := f.arena.allocSpilled(size)
		if err != nil {
			t.Fatal(err)
		}
		copy(f.arena.bytes(r, size), bytes.Repeat([]byte{byte(i + 1)}, size))
		blocks = append(blocks, r)
	}
	return blocks
}

func TestPagesStayIfTheyCannotBeWrittenBack(t *testing.T) {
	usePrivateMapping(t)
	const size = 64 << 10
	f := newSpillingFront(t, t.TempDir(), 1)
	defer f.Close()
	blocks, s := spillBlocks(t, f, 8, size), &f.arena.spill
	file := s.file
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer full.Close()
	for _, s.file = range []*os.File{full, file} {
		s.unmapPages()
		for i, r := range blocks {
			if got := bytes.Count(f.arena.bytes(r, size), []byte{byte(i + 1)}); got != size {
				t.Fatalf("after a write-back to %s, block %d has %d of its %d bytes", s.file.Name(), i, got, size)
			}
		}
	}
}

func TestFreedSpillSpaceIsReleased(t *testing.T) {
	const size, count = 64 << 10, 60
	f := newSpillingFront(t, t.TempDir(), 1)
	defer f.Close()
	blocks := spillBlocks(t, f, count, size)
	f.arena.spill.unmapPages()
	for _, r := range blocks[1:] {
		f.arena.release(r)
	}
	for f.ReleaseSpillSpace() {
	}
	info, err := f.arena.spill.file.Stat()
	if err != nil {
		t.Fatal(err)
	}
	if used := info.Sys().(*syscall.Stat_t).Blocks * 512; used > count*size/4 {
		t.Errorf("the file occupies %d bytes for one block of %d", used, size)
	}
	top := f.arena.spill.top
	spillBlocks(t, f, count-1, size)
	if got := f.arena.spill.top; got != top || f.arena.bytes(blocks[0], size)[size-1] != 1 {
		t.Errorf("the file has grown from %d to %d bytes, or the remaining block has changed", top, got)
	}
}
