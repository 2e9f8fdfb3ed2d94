package pagecache

import (
	"os"
	"testing"
)

// DiskDir returns a temporary directory that is likely to be on a disk, even if TMPDIR is in memory.
func DiskDir(tb testing.TB) string {
	dir, err := os.MkdirTemp("/var/tmp", "larder-test-")
	if err != nil {
		return tb.TempDir()
	}
	tb.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
