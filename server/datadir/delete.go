package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

// deletedPrefix marks a directory that is being deleted. A partly deleted store would keep the node from starting, so
// the directory is renamed first, and the next start deletes any remains of a crash.
const deletedPrefix = "gone-"

// Delete renames a subdirectory of the data directory and then deletes it with remove, which may be slow and may be
// interrupted. A missing directory is not an error.
func Delete(on vfs.FS, path string, remove func(path string) error) error {
	aside, err := renameForDeletion(on, path, remove)
	if err != nil || aside == "" {
		return err
	}
	return remove(aside)
}

// renameForDeletion durably renames a directory, and returns its new path, or "" if it is missing.
func renameForDeletion(on vfs.FS, path string, remove func(path string) error) (aside string, err error) {
	dir, name := filepath.Split(path)
	aside = filepath.Join(dir, deletedPrefix+name)
	if err := remove(aside); err != nil { // remains of an earlier deletion
		return "", err
	}
	if err := on.Rename(path, aside); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	return aside, fsutil.SyncDir(on.OpenDir, dir)
}

// successorSuffix marks a complete store that is about to replace the one whose name it has between deletedPrefix and this.
const successorSuffix = ".new"

// ReplaceBySubdirectory replaces a store by one that is complete and durable below it, at the given relative path. After a
// crash and FinishDeletions, one of the two is in place.
func (d Dir) ReplaceBySubdirectory(path, subdirectory string) error {
	dir, name := filepath.Split(path)
	successor := filepath.Join(dir, deletedPrefix+name+successorSuffix)
	if err := d.renameDurably(filepath.Join(path, subdirectory), successor); err != nil {
		return errors.Join(err, d.settleSuccessor(path, successor))
	}
	aside, err := renameForDeletion(d.FS, path, d.FS.RemoveAll)
	if err = errors.Join(err, d.settleSuccessor(path, successor)); err != nil || aside == "" {
		return err
	}
	return d.FS.RemoveAll(aside)
}

// settleSuccessor moves a successor to path if the store there is gone, and otherwise deletes it.
func (d Dir) settleSuccessor(path, successor string) error {
	if _, err := d.FS.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return d.renameDurably(successor, path)
	}
	aside := strings.TrimSuffix(successor, successorSuffix) // a partly deleted store must not keep the suffix
	if err := d.FS.RemoveAll(aside); err != nil {
		return err
	}
	if err := d.renameDurably(successor, aside); err != nil {
		return err
	}
	return d.FS.RemoveAll(aside)
}

func (d Dir) renameDurably(from, to string) error {
	if err := d.FS.Rename(from, to); err != nil {
		return err
	}
	return fsutil.SyncDir(d.FS.OpenDir, filepath.Dir(to))
}

// FinishDeletions removes the remains of shard directories whose deletion was interrupted, and completes an interrupted
// ReplaceBySubdirectory. A failure is only logged: it wastes space, or the replica is copied again.
func (d Dir) FinishDeletions() error {
	dirs, err := d.listSubdirs()
	if err != nil {
		return fmt.Errorf("the data directory cannot be read: %w", err)
	}
	for _, name := range dirs {
		if !strings.HasPrefix(name, deletedPrefix+shardPrefix) {
			continue
		}
		if store, ok := strings.CutSuffix(name[len(deletedPrefix):], successorSuffix); ok {
			err = d.settleSuccessor(filepath.Join(d.Path, store), filepath.Join(d.Path, name))
		} else {
			err = d.FS.RemoveAll(filepath.Join(d.Path, name))
		}
		if err != nil {
			d.Log.Warn("cannot delete the remaining files of a removed shard", "error", err)
		}
	}
	return nil
}

// ImportPrefix, followed by a number, names the directory in which an import replays an AOF.
const ImportPrefix = "larder-import-"

// RemoveTemporaryFiles removes what a killed process has left of an import, and of its replacements of the node's files or of those
// whose names match describesData. The caller holds the directory's lock. A failure merely wastes space.
func (d Dir) RemoveTemporaryFiles(describesData func(name string) bool) {
	entries, _ := os.ReadDir(d.Path)
	for _, e := range entries {
		if number, ok := strings.CutPrefix(e.Name(), ImportPrefix); ok && isNumber(number) && e.IsDir() {
			_ = os.RemoveAll(filepath.Join(d.Path, e.Name()))
		}
		name, number, ok := strings.Cut(e.Name(), ".tmp-") // see config.ReplaceFile
		if ok && isNumber(number) && (IsData(name) || isAppliedFile(name) || describesData(name)) {
			_ = os.Remove(filepath.Join(d.Path, e.Name()))
		}
	}
}

func isNumber(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }

// listSubdirs returns the names of the subdirectories.
func (d Dir) listSubdirs() (dirs []string, err error) {
	names, err := d.FS.List(d.Path)
	for _, name := range names {
		if info, err := d.FS.Stat(filepath.Join(d.Path, name)); err == nil && info.IsDir() {
			dirs = append(dirs, name)
		}
	}
	return dirs, err
}
