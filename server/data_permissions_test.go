package server

import (
	"os"
	"path/filepath"
	"testing"
)

// TestDataIsClosedToOtherUsers checks that the files in the data directory are inaccessible to other OS users, even if the directory
// itself is readable.
func TestDataIsClosedToOtherUsers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	start(t, "dir "+dir)
	for _, name := range []string{"log", "meta", "shard-1", "raft.db"} {
		if about, err := os.Stat(filepath.Join(dir, name)); err != nil || about.Mode().Perm()&0o007 != 0 {
			t.Errorf("%s: %v %v", name, about, err)
		}
	}
}
