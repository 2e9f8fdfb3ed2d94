package diskspace

import (
	"errors"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// A file system may report a full disk when a file is created, written or synced. Each counts as a failed compaction of the
// file's directory, and of no other.
func TestFailedCompactionsAreCountedByDirectory(t *testing.T) {
	t.Parallel()
	for name, failing := range map[string]errorfs.OpKind{
		"create": errorfs.OpCreate, "write": errorfs.OpFileWrite, "sync": errorfs.OpFileSync, "sync data": errorfs.OpFileSyncData,
	} {
		t.Run(name, func(t *testing.T) {
			var r Reserve
			fs := r.Wrap(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == failing {
					return syscall.ENOSPC
				}
				return nil
			})))
			if err := fs.MkdirAll("store", 0o750); err != nil {
				t.Fatal(err)
			}
			f, err := fs.Create("store/000001.sst", compactionCategory)
			if err == nil {
				_, err = f.Write([]byte("x"))
				err = errors.Join(err, f.Sync(), f.SyncData(), f.Close())
			}
			if !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("got %v, want ENOSPC", err)
			}
			if all, own, other := r.FailedCompactions(), r.FailedCompactionsIn("store"), r.FailedCompactionsIn("other"); all != 1 || own != 1 || other != 0 {
				t.Errorf("got %d failures, %d in the directory and %d in another; want 1, 1 and 0", all, own, other)
			}
		})
	}
}
