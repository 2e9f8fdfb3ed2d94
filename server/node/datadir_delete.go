package node

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/fsutil"
)

// deletedPrefix marks a directory that is being deleted. A partly deleted store would keep the node from starting, so
// the directory is renamed first, and the next start deletes any remains of a crash.
const deletedPrefix = "gone-"

// deleteDir renames a subdirectory of the data directory and then deletes it with remove, which may be slow and may be
// interrupted. A missing directory is not an error.
func deleteDir(on vfs.FS, path string, remove func(path string) error) error {
	dir, name := filepath.Split(path)
	aside := filepath.Join(dir, deletedPrefix+name)
	if err := remove(aside); err != nil { // remains of an earlier deletion
		return err
	}
	if err := on.Rename(path, aside); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := fsutil.SyncDir(on.OpenDir, dir); err != nil {
		return err
	}
	return remove(aside)
}

// finishDeletions removes the remains of shard directories whose deletion was interrupted. A failure to remove one is
// only logged, since it merely wastes space.
func (n *Node) finishDeletions(dir string) error {
	dirs, err := n.listSubdirs(dir)
	if err != nil {
		return fmt.Errorf("the data directory cannot be read: %w", err)
	}
	for _, name := range dirs {
		if !strings.HasPrefix(name, deletedPrefix+shardPrefix) {
			continue
		}
		if err := n.files().RemoveAll(filepath.Join(dir, name)); err != nil {
			n.log.Warn("cannot delete the remaining files of a removed shard", "error", err)
		}
	}
	return nil
}

// listSubdirs returns the names of the directories in dir.
func (n *Node) listSubdirs(dir string) (dirs []string, err error) {
	names, err := n.files().List(dir)
	for _, name := range names {
		if info, err := n.files().Stat(filepath.Join(dir, name)); err == nil && info.IsDir() {
			dirs = append(dirs, name)
		}
	}
	return dirs, err
}
