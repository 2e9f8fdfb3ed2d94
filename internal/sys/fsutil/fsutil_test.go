package fsutil

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestUnlinkedFileHasNoName(t *testing.T) {
	for name, create := range map[string]func(dir, pattern string) (*os.File, error){"default": CreateUnlinked, "fallback": createAndUnlink} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			f, err := create(dir, "test-*")
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = f.Close() }()
			if _, err := f.WriteString("data"); err != nil {
				t.Fatal(err)
			}
			got := make([]byte, 4)
			if _, err := f.ReadAt(got, 0); err != nil || string(got) != "data" {
				t.Errorf("read %q, %v; want the written data", got, err)
			}
			if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
				t.Errorf("the directory has %v, %v; want no entries", entries, err)
			}
			if _, err := create(filepath.Join(dir, "missing"), "test-*"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("in a missing directory: got %v, want %v", err, fs.ErrNotExist)
			}
		})
	}
}

// failingDir is a Dir whose Sync fails.
type failingDir struct{ closed bool }

var errSync = errors.New("sync failed")

func (d *failingDir) Sync() error  { return errSync }
func (d *failingDir) Close() error { d.closed = true; return nil }

func TestSyncDir(t *testing.T) {
	if err := SyncDir(os.Open, t.TempDir()); err != nil {
		t.Error(err)
	}
	if err := SyncDir(os.Open, filepath.Join(t.TempDir(), "missing")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing directory: got %v, want %v", err, fs.ErrNotExist)
	}
	dir := &failingDir{}
	if err := SyncDir(func(string) (*failingDir, error) { return dir, nil }, "dir"); !errors.Is(err, errSync) || !dir.closed {
		t.Errorf("got %v and closed = %v, want %v and a closed directory", err, dir.closed, errSync)
	}
}
