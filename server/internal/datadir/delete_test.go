package datadir

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestDeletedFoldersLoseTheirNameFirst interrupts the deletion before each of its files. A folder that still has its name is whole,
// and the next start leaves nothing of one that has lost it.
func TestDeletedFoldersLoseTheirNameFirst(t *testing.T) {
	files := []string{"MANIFEST", "000001.sst", "000002.sst"}
	crash := errors.New("the power is gone")
	for steps := range 2 + len(files) {
		dir := t.TempDir()
		path, other := filepath.Join(dir, ShardName(7)), filepath.Join(dir, ShardName(8))
		for _, folder := range []string{path, other} {
			if err := os.Mkdir(folder, 0o700); err != nil {
				t.Fatal(err)
			}
			for _, name := range files {
				if err := os.WriteFile(filepath.Join(folder, name), nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		left := steps
		err := Delete(vfs.Default, path, func(path string) error {
			entries, err := os.ReadDir(path)
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			for _, e := range entries {
				if left--; left < 0 {
					return crash
				}
				if err := os.Remove(filepath.Join(path, e.Name())); err != nil {
					return err
				}
			}
			if left--; left < 0 {
				return crash
			}
			return os.Remove(path)
		})
		if done := steps > len(files); done && err != nil || !done && err != crash {
			t.Fatalf("after %d steps: %v", steps, err)
		}
		if entries, err := os.ReadDir(path); err == nil && len(entries) < len(files) {
			t.Errorf("after %d steps half a folder has its name", steps)
		}
		d := Dir{Path: dir, FS: vfs.Default, Log: slog.New(slog.DiscardHandler)}
		if err := d.FinishDeletions(); err != nil {
			t.Fatal(err)
		}
		entries, err := os.ReadDir(dir)
		if err != nil || len(entries) != 1 || entries[0].Name() != ShardName(8) {
			t.Errorf("after %d steps and a start: %v, %v", steps, entries, err)
		}
	}
}

// TestFolderIsDeletedAgain has a shard come back while what was left of it before is still there.
func TestFolderIsDeletedAgain(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, ShardName(7))
	for _, folder := range []string{path, filepath.Join(dir, deletedPrefix+ShardName(7), "more")} {
		if err := os.MkdirAll(folder, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 { // the second time there is nothing
		if err := Delete(vfs.Default, path, os.RemoveAll); err != nil {
			t.Fatal(err)
		}
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("left: %v, %v", entries, err)
	}
}
