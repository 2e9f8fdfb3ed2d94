package aof

import (
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/writeback"
)

// mountedFS is a file system with a mount ID.
type mountedFS struct {
	vfs.FS
	id uint64
}

func (fs mountedFS) MountID() uint64 { return fs.id }

// expectForgotten opens a log twice, and checks its MayHaveForgotten flag and that no marker remains.
func expectForgotten(t *testing.T, opts Options, want bool) {
	t.Helper()
	for range 2 {
		l := mustOpen(t, opts)
		if got := l.MayHaveForgotten(); got != want {
			t.Errorf("MayHaveForgotten is %v, want %v", got, want)
		}
		must(t, l.Close())
	}
	names, err := opts.FS.List(opts.Dir)
	must(t, err)
	if slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "expected-end") }) {
		t.Errorf("a marker remains among %v", names)
	}
}

func TestMayHaveForgottenAfterRemount(t *testing.T) {
	for _, c := range []struct {
		name          string
		policy        SyncPolicy
		before, after uint64
		want          bool
	}{
		{"same mount", EverySec, 7, 7, false},
		{"new mount", EverySec, 7, 8, true},
		{"new mount without syncs", No, 7, 8, true},
		{"new mount with all entries synced", Always, 7, 8, false},
		{"mount is no longer known", EverySec, 7, 0, true},
		{"log of an earlier release", EverySec, 0, 7, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			mem := vfs.NewCrashableMem()
			opts, _ := testOptions(mountedFS{mem, c.before})
			opts.Policy = c.policy
			l := mustOpen(t, opts)
			must(t, l.Shard(1).StoreLog(entry(1, 1)))
			crashed := mem.CrashClone(vfs.CrashCloneCfg{})
			must(t, l.Close())
			opts.FS = mountedFS{crashed, c.after}
			expectForgotten(t, opts, c.want)
			opts.FS = mountedFS{mem, c.after} // closed cleanly
			expectForgotten(t, opts, false)
		})
	}
}

// failingOnce returns a file system whose next sync fails whenever the flag has been set.
func failingOnce(fs vfs.FS, next *atomic.Bool) *writeback.FS {
	return writeback.New(fs, func() error {
		if next.Swap(false) {
			return syscall.EIO
		}
		return nil
	})
}

// The kernel may evict the pages of a failed sync while the volume stays mounted. With the larger size, they include the
// begin record of a new segment.
func TestMayHaveForgottenAfterFailedSync(t *testing.T) {
	for _, size := range []int{100, minSegmentSize / 2} {
		for _, evicted := range []bool{false, true} {
			var failNext atomic.Bool
			mem := vfs.NewMem()
			fs := failingOnce(mem, &failNext)
			opts, _ := testOptions(fs)
			opts.Policy = EverySec
			l := mustOpen(t, opts)
			must(t, l.Shard(1).StoreLog(longEntry(1, size)))
			must(t, l.Shard(1).StoreLog(longEntry(2, size)))
			l.waitForKeeper()
			failNext.Store(true)
			if l.Sync() == nil {
				t.Error("the sync has succeeded")
			}
			_ = l.Close() // the log has failed
			if evicted {
				must(t, fs.Forget(mem))
			}
			expectForgotten(t, opts, evicted)
		}
	}
}

func TestMayHaveForgottenAfterWritebackHasFailedWithoutAProcess(t *testing.T) {
	mem := vfs.NewCrashableMem()
	opts, _ := testOptions(mem)
	opts.Policy, opts.Logger = EverySec, slog.New(slog.DiscardHandler)
	l := mustOpen(t, opts)
	must(t, l.Shard(1).StoreLog(entry(1, 1)))
	var failNext atomic.Bool
	failNext.Store(true)
	opts.FS = failingOnce(mem.CrashClone(vfs.CrashCloneCfg{}), &failNext)
	must(t, l.Close())
	expectForgotten(t, opts, true)
}
