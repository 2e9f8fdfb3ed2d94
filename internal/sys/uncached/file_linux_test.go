package uncached

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/pagecache"
)

func TestReadsLeaveThePageCacheAlone(t *testing.T) {
	path, content := filepath.Join(t.TempDir(), "file"), make([]byte, 3*windowSize+123)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content) // it never fails
	file, err := vfs.Default.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.Write(bytes.Clone(content)); errors.Join(err, file.Sync()) != nil {
		t.Fatal(err)
	}
	Drop(file, 0, int64(len(content)))
	before, paced := cachedBytes(t, path), 0
	f, err := Open(vfs.Default, path, func(bytes int) error { paced += bytes; return nil })
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	got, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<30))
	if err != nil || !bytes.Equal(got, content) || paced != len(content) {
		t.Errorf("read %d bytes and paced %d (%v), want the file's %d", len(got), paced, err, len(content))
	}
	if after := cachedBytes(t, path); f.direct && after > before {
		t.Errorf("%d bytes are cached after the reads, and %d before", after, before)
	}
}

func cachedBytes(t *testing.T, path string) int64 {
	resident, _, err := pagecache.Resident(path)
	if err != nil {
		t.Fatal(err)
	}
	return resident
}
