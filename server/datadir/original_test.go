package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

func TestCopyOverExistingFilesIsRecognized(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, birthFile)
	if err := MarkOriginal(dir); err != nil || IsCopy(dir) {
		t.Fatalf("got the error %v and IsCopy %t, want an original", err, IsCopy(dir))
	}
	born := fsutil.BirthTime(path)
	if born == 0 {
		t.Skip("the file system has no birth times")
	}
	snapshot, err := os.ReadFile(path)
	for i := 0; err == nil && fsutil.BirthTime(path) == born && i < 100_000; i++ { // the kernel's clock is coarse
		err = MarkOriginal(dir)
	}
	if err == nil {
		err = os.WriteFile(path, snapshot, 0o600)
	}
	if err != nil || !IsCopy(dir) {
		t.Errorf("got the error %v and IsCopy %t, want a copy", err, IsCopy(dir))
	}
}
