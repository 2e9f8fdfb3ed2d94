package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
)

// A node's first start can be interrupted at any point by a full disk or a power loss, and the next start must resume
// it. The following are therefore created in this order, and each file gets its final name only when it is complete:
//
//	data directory, log, raft.db, node.json, meta group, cluster metadata, shards
//
// Until node.json exists, the node has no identity and has made no promises to other nodes.

// Create creates the data directory and any missing parents. Until the directory contains node.json, each call
// syncs the entries of the directory and its parents, even if another program created them. Otherwise a power loss
// could remove the directory along with acknowledged writes.
func Create(path string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(path, IdentityFile)); err == nil {
		return nil
	}
	return MakeDirSynced(vfs.Default, path)
}

// The log directory has another name if the data directory contains a file called "log", to which users often redirect
// the server's output.
const (
	logName           = "log"
	logNameBesideFile = "log.d"
)

// LogPath returns the path of the log directory within the data directory dir.
func LogPath(on vfs.FS, dir string) string {
	other := on.PathJoin(dir, logNameBesideFile)
	if _, err := on.Stat(other); err == nil {
		return other
	}
	usual := on.PathJoin(dir, logName)
	if found, err := on.Stat(usual); err == nil && !found.IsDir() {
		return other
	}
	return usual
}

// MakeDirSynced creates a directory and its missing parents, and syncs every parent. path must be absolute.
func MakeDirSynced(on vfs.FS, path string) error {
	parent := on.PathDir(path)
	if parent == path {
		return nil
	}
	_, err := on.Stat(path)
	existed := !errors.Is(err, fs.ErrNotExist)
	if err := MakeDirSynced(on, parent); err != nil {
		return err
	}
	if err := on.MkdirAll(path, 0o750); err != nil { // fails if path is not a directory
		return err
	}
	err = fsutil.SyncDir(on.OpenDir, parent)
	if errors.Is(err, fs.ErrPermission) || existed && isSyncUnsupported(err) { // a parent may be writable without being readable
		return nil
	}
	return err
}

// isSyncUnsupported reports whether err means that the file system cannot sync directories. Existing parent directories
// may be on any kind of file system.
func isSyncUnsupported(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EROFS)
}

// OpenStable opens raft.db, which stores terms and votes. Earlier releases could leave an incomplete file after an
// interrupted first start. It is recreated if the node has neither an identity nor a log, and so has promised nothing.
func (d Dir) OpenStable(log *aof.Log) (*raftfsm.StableFile, error) {
	path := filepath.Join(d.Path, stableName)
	f, err := raftfsm.OpenStable(path, d.RetryWithReserve)
	if err == nil {
		return f, nil
	}
	_, known, unreadable := LoadIdentity(d.Path)
	if known || unreadable != nil || len(log.Shards()) > 0 {
		if errors.Is(err, raftfsm.ErrStable) {
			err = fmt.Errorf("%w; on a single node, run `larder repair`; otherwise %s", err, raftfsm.ReplaceDataDirectory)
		}
		return nil, err
	}
	d.Log.Warn("the first start was interrupted: recreating raft.db", "error", err)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return raftfsm.OpenStable(path, d.RetryWithReserve)
}

// IsData reports whether the named entry of a data directory belongs to the node's data.
func IsData(name string) bool {
	switch name {
	case lockFile, logName, logNameBesideFile, MetaName, ReserveName:
		return true
	}
	for _, prefix := range []string{stableName, IdentityFile, shardPrefix, deletedPrefix, damagedPrefix, ScratchPrefix} {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

// Empty removes all data from a data directory, node.json last. The caller holds the directory's lock.
func Empty(dir string) error {
	left, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range left {
		if isAppliedFile(e.Name()) || IsData(e.Name()) && e.Name() != IdentityFile && e.Name() != lockFile {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	if err = errors.Join(err, config.SyncFolder(dir)); err != nil {
		return err
	}
	return errors.Join(os.Remove(filepath.Join(dir, IdentityFile)), config.SyncFolder(dir))
}

// BootTimeFile begins the names of the files in which the clock's monitor records the machine's boots.
const BootTimeFile = "boot-time"

// IsStartFile reports whether a starting node creates the named file before it has any data.
func IsStartFile(name string) bool {
	switch name {
	case lockFile, ReserveName, admin.TokenFileName:
		return true
	}
	isTemporaryIdentity := strings.HasPrefix(name, IdentityFile+".")
	return isTemporaryIdentity || strings.HasPrefix(name, BootTimeFile)
}
