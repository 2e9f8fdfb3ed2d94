package aof

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/writeback"
)

// TestFailedSyncThenRestartThenPowerFailure fails each sync in turn. The entries that the restarted log has, and those that it
// acknowledges afterwards, must survive a power failure.
func TestFailedSyncThenRestartThenPowerFailure(t *testing.T) {
	for _, policy := range []SyncPolicy{Always, EverySec} {
		for n := int64(1); ; n += int64(long.Shrink(long.Or(1, 2), 7) * long.RaceFactor) {
			var syncs atomic.Int64
			mem := vfs.NewCrashableMem()
			fs := writeback.New(mem, func() error {
				if syncs.Add(1) == n {
					return syscall.EIO
				}
				return nil
			})
			opts, _ := testOptions(fs)
			opts.Policy, opts.Logger = policy, slog.New(slog.DiscardHandler)
			tr := newTracker()
			if l, err := Open(opts); err == nil {
				_ = workload(l, tr) // it ends at the failure
				_ = l.Close()
			}
			if syncs.Load() < n {
				break
			}
			opts.Policy = Always
			l, want := mustOpen(t, opts), map[uint64][]state{}
			for shard, states := range tr.allowed {
				st, err := matchingState(l.Shard(shard), states)
				if err != nil {
					t.Fatalf("%v, sync %d, shard %d: %v", policy, n, shard, err)
				}
				must(t, l.Shard(shard).StoreLogs(batch(st.last+1, st.last+2, 50)))
				want[shard] = []state{st.stored(st.last+1, st.last+2, 50)}
			}
			must(t, l.Close())
			disk := mem.CrashClone(vfs.CrashCloneCfg{})
			must(t, fs.Forget(disk))
			verifyRecovery(t, disk, want)
		}
	}
}

// TestRetriedSyncIsVerified fills the disk for one sync of several rewriteSteps. The retry must succeed only if the records
// are on the disk afterwards.
func TestRetriedSyncIsVerified(t *testing.T) {
	for _, fault := range []string{"none", "evicted pages", "unwritten blocks"} {
		t.Run(fault, func(t *testing.T) {
			var full atomic.Bool
			mem := vfs.NewCrashableMem()
			cache := writeback.New(mem, func() error {
				if full.Load() {
					return syscall.ENOSPC
				}
				return nil
			})
			fs := &directReadFS{FS: cache, disk: mem}
			opts, _ := testOptions(fs)
			opts.Policy = EverySec
			opts.NoRoom = func() bool {
				switch fault {
				case "evicted pages":
					must(t, cache.Forget(mem))
				case "unwritten blocks":
					fs.disk = mem.CrashClone(vfs.CrashCloneCfg{})
				}
				return full.Swap(false)
			}
			l := mustOpen(t, opts)
			defer l.Close()
			must(t, l.Shard(1).StoreLog(longEntry(1, rewriteStep+pageSize)))
			l.waitForKeeper()
			full.Store(true)
			err := l.Sync()
			if fault != "none" {
				if !errors.Is(err, ErrDead) {
					t.Errorf("got %v, want ErrDead", err)
				}
				return
			}
			must(t, err)
			opts.FS = mem.CrashClone(vfs.CrashCloneCfg{})
			must(t, cache.Forget(opts.FS))
			rebooted := mustOpen(t, opts)
			if last, _ := rebooted.Shard(1).LastIndex(); last != 1 {
				t.Errorf("last index %d after a power failure, want 1", last)
			}
			must(t, rebooted.Close())
		})
	}
}

// directReadFS opens read-only files on another file system, which plays the disk behind the page cache.
type directReadFS struct {
	vfs.FS
	disk vfs.FS
}

func (fs *directReadFS) Open(path string, opts ...vfs.OpenOption) (vfs.File, error) {
	return fs.disk.Open(path, opts...)
}

func TestSparseSpareIsNotReused(t *testing.T) {
	opts, _ := testOptions(vfs.Default)
	opts.Dir, opts.SegmentSize = t.TempDir(), 1<<20
	path := filepath.Join(opts.Dir, spareName(7))
	must(t, os.WriteFile(path, nil, 0o600))
	must(t, os.Truncate(path, opts.SegmentSize))
	held, err := os.Open(path) // keeps the inode's number from being reused
	must(t, err)
	defer held.Close()
	sparse, err := held.Stat()
	must(t, err)
	must(t, mustOpen(t, opts).Close())
	first, err := os.Stat(filepath.Join(opts.Dir, segmentName(1)))
	must(t, err)
	if os.SameFile(sparse, first) {
		t.Error("the sparse file has become a segment")
	}
}
