package aof

import (
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/race"
	"github.com/larder-db/larder/internal/test/writeback"
)

// TestFailedSyncThenRestartThenPowerFailure fails each sync in turn. The entries that the restarted log has, and those that it
// acknowledges afterwards, must survive a power failure.
func TestFailedSyncThenRestartThenPowerFailure(t *testing.T) {
	for _, policy := range []SyncPolicy{Always, EverySec} {
		for n := int64(1); ; n += int64(long.Shrink(long.Or(1, 2), 7) * race.Factor) {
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
