package node

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"

	"github.com/larder-db/larder/server/internal/governor"
)

// TestReserve: what finds the disk full is repeated as long as the reserve has files, writes are refused from then on, and once there is
// room the reserve is whole again. A quota that is used up is a full disk, and any other error is none.
func TestReserve(t *testing.T) {
	t.Parallel()
	for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		free := int64(1 << 30)
		r := &diskReserve{}
		if err := r.open(t.TempDir(), 64<<20, func() (int64, error) { return free, nil }); err != nil {
			t.Fatal(err)
		}
		parts := func() int {
			files, err := os.ReadDir(r.dir)
			if err != nil {
				t.Fatal(err)
			}
			return len(files)
		}
		if parts() != governor.ReserveFiles || !isAllocated(r.filePath(0), r.fileSize) {
			t.Fatalf("%d files; the first has its blocks: %t", parts(), isAllocated(r.filePath(0), r.fileSize))
		}
		if err := r.retryWithReserve(func() error { return syscall.EIO }); err != syscall.EIO || r.full.Load() || parts() != governor.ReserveFiles {
			t.Errorf("%v counts as a full disk", err)
		}
		tries := 0
		err := r.retryWithReserve(func() error {
			if tries++; tries < 4 {
				return &os.PathError{Op: "write", Path: "x", Err: full}
			}
			return nil
		})
		if err != nil || !r.full.Load() || parts() != governor.ReserveFiles-3 {
			t.Errorf("after three failures: %v, full %t, %d files", err, r.full.Load(), parts())
		}
		free = r.fileSize // for one more, and nothing to spare
		if err := r.refill(); err != nil && !errors.Is(err, syscall.ENOSPC) {
			t.Error(err)
		}
		free = 0
		if err := r.refill(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("restored without room: %v", err)
		}
		tries = 0
		if err := r.retryWithReserve(func() error { tries++; return fmt.Errorf("write: %w", full) }); !errors.Is(err, full) || parts() != 0 || tries == 0 {
			t.Errorf("without end: %v after %d tries, %d files", err, tries, parts())
		}
		free = 1 << 30
		if err := r.refill(); err != nil || parts() != governor.ReserveFiles {
			t.Errorf("with room again: %v, %d files", err, parts())
		}
	}
}

// A follower that rejects new entries must still store those that replace a conflicting suffix, or it exits.
func TestLargeAppendsLeaveOnlyTheLastReserveFiles(t *testing.T) {
	t.Parallel()
	r := &diskReserve{}
	if err := r.open(t.TempDir(), 64<<20, func() (int64, error) { return 1 << 30, nil }); err != nil {
		t.Fatal(err)
	}
	for r.releaseAbove(governor.FollowerReserveFloor) {
	}
	if !r.releaseForLargeAppend() {
		t.Error("a large append gets no space at the follower's floor")
	}
	for r.releaseForLargeAppend() {
	}
	if !r.release() {
		t.Error("large appends have left no space for a truncation")
	}
}
