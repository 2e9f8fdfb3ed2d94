package diskspace

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"

	"github.com/larder-db/larder/server/internal/limits/governor"
)

// A write that fails with ENOSPC or EDQUOT is retried while the reserve has files. Other errors do not use the reserve.
func TestRetryUsesTheReserveUntilItIsEmpty(t *testing.T) {
	t.Parallel()
	for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		free := int64(1 << 30)
		r := &Reserve{}
		if err := r.Open(t.TempDir(), 64<<20, func() (int64, error) { return free, nil }); err != nil {
			t.Fatal(err)
		}
		countFiles := func() int {
			files, err := os.ReadDir(r.dir)
			if err != nil {
				t.Fatal(err)
			}
			return len(files)
		}
		if countFiles() != governor.ReserveFiles || !isAllocated(r.filePath(0), r.FileSize()) {
			t.Fatalf("%d files; the first is allocated: %t", countFiles(), isAllocated(r.filePath(0), r.FileSize()))
		}
		if err := r.Retry(func() error { return syscall.EIO }); err != syscall.EIO || r.full.Load() || countFiles() != governor.ReserveFiles {
			t.Errorf("%v counts as a full disk", err)
		}
		tries := 0
		err := r.Retry(func() error {
			if tries++; tries < 4 {
				return &os.PathError{Op: "write", Path: "x", Err: full}
			}
			return nil
		})
		if err != nil || !r.full.Load() || countFiles() != governor.ReserveFiles-3 {
			t.Errorf("after three failures: %v, full %t, %d files", err, r.full.Load(), countFiles())
		}
		free = r.FileSize() // enough for only one file
		if err := r.Refill(); err != nil && !errors.Is(err, syscall.ENOSPC) {
			t.Error(err)
		}
		free = 0
		if err := r.Refill(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("a refill without space: got %v, want ENOSPC", err)
		}
		tries = 0
		if err := r.Retry(func() error { tries++; return fmt.Errorf("write: %w", full) }); !errors.Is(err, full) || countFiles() != 0 || tries == 0 {
			t.Errorf("a write that keeps failing: %v after %d tries, %d files", err, tries, countFiles())
		}
		free = 1 << 30
		if err := r.Refill(); err != nil || r.InUse() || countFiles() != governor.ReserveFiles {
			t.Errorf("a refill with space: %v, in use %t, %d files", err, r.InUse(), countFiles())
		}
	}
}

// A follower that rejects new entries must still store those that replace a conflicting suffix, or it exits.
func TestLargeAppendsLeaveOnlyTheLastReserveFiles(t *testing.T) {
	t.Parallel()
	r := &Reserve{}
	if err := r.Open(t.TempDir(), 64<<20, func() (int64, error) { return 1 << 30, nil }); err != nil {
		t.Fatal(err)
	}
	for r.releaseAbove(governor.FollowerReserveFloor) {
	}
	if !r.ReleaseForLargeAppend() {
		t.Error("a large append gets no space at the follower's floor")
	}
	for r.ReleaseForLargeAppend() {
	}
	if !r.Release() {
		t.Error("large appends have left no space for a truncation")
	}
}

func TestHeadroomIsUsedBeforeTheReserve(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	dir, free := t.TempDir(), int64(1<<30)
	open := func() *Reserve {
		r := &Reserve{}
		if err := r.Open(dir, 64<<20, func() (int64, error) { return free, nil }); err != nil {
			t.Fatal(err)
		}
		return r
	}
	r := open()
	hold := func(size int64) {
		t.Helper()
		if err := r.SetHeadroom(size); r.headroom.unsupported {
			t.Skip("the file system cannot allocate space")
		} else if err != nil || r.Headroom() != size || !isAllocated(r.headroomPath(), size) || isAllocated(r.headroomPath(), 2*size) {
			t.Fatalf("got a headroom of %d bytes and %v, want %d", r.Headroom(), err, size)
		}
	}
	hold(4 * size)
	hold(size)
	if r = open(); r.Headroom() < size {
		t.Errorf("after a restart: got a headroom of %d bytes, want %d", r.Headroom(), size)
	}
	for name, retry := range map[string]func(func() error) error{"log": r.Retry, "table": r.retryTableWrite} {
		hold(size)
		err := retry(func() error {
			if isAllocated(r.headroomPath(), 1) {
				return syscall.ENOSPC
			}
			return nil
		})
		if err != nil || r.Observe().OutOfSpace() || r.Headroom() != 0 {
			t.Errorf("%s: got %v, %+v and a headroom of %d bytes; want the write to use only the headroom", name, err, r.Observe(), r.Headroom())
		}
	}
	if err := r.retryTableWrite(func() error { return syscall.ENOSPC }); err != syscall.ENOSPC || !r.Observe().TableWriteFailed {
		t.Errorf("a write that keeps failing: got %v and %+v", err, r.Observe())
	}
	free = size
	if err := r.SetHeadroom(size); err != nil || r.Headroom() != 0 {
		t.Errorf("got %v and a headroom of %d bytes, want none that takes all free space", err, r.Headroom())
	}
}

// A copy of the data directory has the reserve's files, but not their space.
func TestCopiedReserveIsAllocatedAgain(t *testing.T) {
	t.Parallel()
	r := &Reserve{}
	err := r.Open(t.TempDir(), 64<<20, func() (int64, error) { return 1 << 30, nil })
	for i, size := range []int64{0, r.FileSize()} {
		err = errors.Join(err, os.Remove(r.filePath(i)), os.WriteFile(r.filePath(i), nil, 0o600), os.Truncate(r.filePath(i), size))
	}
	if err = errors.Join(err, r.Refill()); err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		if got := allocatedBytes(r.filePath(i)); got < r.FileSize() {
			t.Errorf("file %d occupies %d bytes, want %d", i, got, r.FileSize())
		}
	}
}

// On a large disk the reserve starts small. It keeps its size across restarts, and all of its files if it cannot grow.
func TestReserveIsResized(t *testing.T) {
	t.Parallel()
	const disk = 1 << 40
	dir, free := t.TempDir(), int64(disk)
	open := func() *Reserve {
		r := &Reserve{}
		if err := r.Open(dir, disk, func() (int64, error) { return free, nil }); err != nil {
			t.Fatal(err)
		}
		return r
	}
	expect := func(what string, r *Reserve, size int64) {
		t.Helper()
		for i := range governor.ReserveFiles {
			if got := allocatedBytes(r.filePath(i)); got < size || got >= 2*size || r.FileSize() < size || r.InUse() {
				t.Fatalf("%s: file %d has %d bytes of %d, want %d; in use: %t", what, i, got, r.FileSize(), size, r.InUse())
			}
		}
	}
	r, large := open(), governor.ReserveFileSize(disk)
	small := large / 4
	expect("new", r, small)
	free = 0
	if err := r.Resize(large); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("growing without space: got %v, want ENOSPC", err)
	}
	expect("without space", r, small)
	free = disk
	r.Release()
	if err := errors.Join(r.Resize(large), r.Refill()); err != nil {
		t.Fatal(err)
	}
	expect("in use", r, small)
	if err := r.Resize(large); err != nil {
		t.Fatal(err)
	}
	r = open()
	expect("reopened", r, large)
	if err := r.Resize(small); err != nil {
		t.Fatal(err)
	}
	expect("shrunk", r, small)
}

// A small reserve is still intact after something else has filled the disk, also if the node had stopped while resizing it.
func TestSmallReserveSurvivesARestartOnAFullDisk(t *testing.T) {
	t.Parallel()
	const disk = 1 << 40
	dir, r := t.TempDir(), &Reserve{}
	if err := r.Open(dir, disk, func() (int64, error) { return disk, nil }); err != nil {
		t.Fatal(err)
	}
	for _, resized := range []int{0, 3} {
		for i := range resized {
			if err := allocateFile(r.filePath(i), governor.ReserveFileSize(disk)); err != nil {
				t.Fatal(err)
			}
		}
		reopened := &Reserve{}
		if err := reopened.Open(dir, disk, func() (int64, error) { return 0, nil }); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("got %v, want ENOSPC", err)
		}
		if reopened.NoteFull(); reopened.RejectsEntries() || reopened.AtFloor(governor.ReserveFiles-1) {
			t.Errorf("with %d larger files, %d files are left", resized, reopened.filesLeft.Load())
		}
	}
}
