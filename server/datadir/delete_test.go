package datadir

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// TestDeleteIsAtomicAcrossCrashes checks that a crash at any step of deleting a shard's directory never leaves a partial directory under
// the shard's name, and that the next start removes the remains.
func TestDeleteIsAtomicAcrossCrashes(t *testing.T) {
	files := []string{"MANIFEST", "000001.sst", "000002.sst"}
	crash := errors.New("power loss")
	for steps := range 2 + len(files) {
		dir := t.TempDir()
		path, other := filepath.Join(dir, ShardName(7)), filepath.Join(dir, ShardName(8))
		for _, shardDir := range []string{path, other} {
			if err := os.Mkdir(shardDir, 0o700); err != nil {
				t.Fatal(err)
			}
			for _, name := range files {
				if err := os.WriteFile(filepath.Join(shardDir, name), nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		remaining := steps
		err := Delete(vfs.Default, path, func(path string) error {
			entries, err := os.ReadDir(path)
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			for _, e := range entries {
				if remaining--; remaining < 0 {
					return crash
				}
				if err := os.Remove(filepath.Join(path, e.Name())); err != nil {
					return err
				}
			}
			if remaining--; remaining < 0 {
				return crash
			}
			return os.Remove(path)
		})
		if done := steps > len(files); done && err != nil || !done && err != crash {
			t.Fatalf("after %d steps: %v", steps, err)
		}
		if entries, err := os.ReadDir(path); err == nil && len(entries) < len(files) {
			t.Errorf("after %d steps, a partly deleted directory still has its name", steps)
		}
		d := Dir{Path: dir, FS: vfs.Default, Log: slog.New(slog.DiscardHandler)}
		if err := d.FinishDeletions(); err != nil {
			t.Fatal(err)
		}
		entries, err := os.ReadDir(dir)
		if err != nil || len(entries) != 1 || entries[0].Name() != ShardName(8) {
			t.Errorf("after %d steps and a restart: got %v, %v; want only the other shard", steps, entries, err)
		}
	}
}

// TestDeleteRemovesEarlierRemains checks that deleting a shard's directory also removes the remains of an earlier, interrupted deletion
// of the same shard.
func TestDeleteRemovesEarlierRemains(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, ShardName(7))
	for _, shardDir := range []string{path, filepath.Join(dir, deletedPrefix+ShardName(7), "more")} {
		if err := os.MkdirAll(shardDir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 { // the second call finds no directory
		if err := Delete(vfs.Default, path, os.RemoveAll); err != nil {
			t.Fatal(err)
		}
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("got %v, %v; want an empty directory", entries, err)
	}
}

// TestReplacementLeavesOneWholeStore checks a crash before each write of ReplaceBySubdirectory.
func TestReplacementLeavesOneWholeStore(t *testing.T) {
	for writes, isDone := 0, false; !isDone; writes++ {
		files, path := vfs.NewMem(), "/data/"+ShardName(7)
		if err := errors.Join(files.MkdirAll(path+"/old", 0o700), files.MkdirAll(path+"/received/store/new", 0o700)); err != nil {
			t.Fatal(err)
		}
		left := writes
		crashing := errorfs.Wrap(files, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				left--
			}
			if left < 0 {
				return errorfs.ErrInjected
			}
			return nil
		}))
		d := Dir{Path: "/data", FS: crashing, Log: slog.New(slog.DiscardHandler)}
		isDone = d.ReplaceBySubdirectory(path, "received/store") == nil
		d.FS = files
		if err := d.FinishDeletions(); err != nil {
			t.Fatal(err)
		}
		all, _ := files.List("/data")
		names, _ := files.List(path)
		if len(all) != 1 || !slices.Equal(names, []string{"new"}) && (isDone || !slices.Contains(names, "old")) {
			t.Errorf("after %d writes, the directory has %q, and the store has %q", writes, all, names)
		}
	}
}
