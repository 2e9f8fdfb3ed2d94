package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/server/config"
)

// Reset deletes the log, the stores and the identity, node.json last, and the files whose names match describesData. Unlike Empty,
// it spares a user's files with similar names, because no operator has asked for it. The caller holds the directory's lock.
func (d Dir) Reset(describesData func(name string) bool) error {
	shards, err := d.ShardIDs()
	if err != nil {
		return err
	}
	err = errors.Join(d.FS.RemoveAll(LogPath(d.FS, d.Path)), d.FS.RemoveAll(filepath.Join(d.Path, MetaName)))
	for _, id := range shards {
		err = errors.Join(err, d.FS.RemoveAll(filepath.Join(d.Path, ShardName(id))))
	}
	entries, e := os.ReadDir(d.Path)
	err = errors.Join(err, e)
	for _, entry := range entries {
		name := entry.Name()
		if name == stableName || isAppliedFile(name) || strings.HasPrefix(name, IdentityFile+"-") || describesData(name) {
			err = errors.Join(err, os.Remove(filepath.Join(d.Path, name)))
		}
	}
	err = errors.Join(err, fsutil.SyncDir(d.FS.OpenDir, d.Path), config.SyncFolder(d.Path))
	if err != nil {
		return err
	}
	return errors.Join(os.Remove(filepath.Join(d.Path, IdentityFile)), config.SyncFolder(d.Path))
}

// RemoveEmptyLog deletes the log and raft.db of a node that has stopped before it had an identity or a store, so that a backup can be
// restored into its directory. The caller holds the directory's lock, and has closed the log, which has no entries.
func (d Dir) RemoveEmptyLog() error {
	if _, known, err := LoadIdentity(d.Path); known || err != nil {
		return nil
	}
	if shards, err := d.ShardIDs(); len(shards) > 0 || err != nil {
		return nil
	}
	if _, err := d.FS.Stat(filepath.Join(d.Path, MetaName)); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(d.FS.RemoveAll(LogPath(d.FS, d.Path)), os.RemoveAll(filepath.Join(d.Path, stableName)))
}
