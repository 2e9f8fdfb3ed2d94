// Package fsutil has the file system operations that several layers need: temporary files without a name, syncing
// a directory, recognizing damage by its error, and identifying a mount.
package fsutil

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
)

// CreateUnlinked returns an empty file without a name in the file system of dir. The system reclaims its space when it
// is closed or the process ends. Where a file cannot be created without a name, it briefly has one that matches pattern,
// as in os.CreateTemp.
func CreateUnlinked(dir, pattern string) (*os.File, error) {
	if f, err := createUnnamed(dir); err == nil {
		return f, nil
	}
	return createAndUnlink(dir, pattern)
}

// createAndUnlink creates a temporary file in dir and removes its name.
func createAndUnlink(dir, pattern string) (*os.File, error) {
	f, err := os.CreateTemp(dir, pattern)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Dir is an open directory.
type Dir interface {
	Sync() error
	Close() error
}

// SyncDir makes the entries of a directory durable. open is os.Open, or the OpenDir method of a vfs.FS.
func SyncDir[D Dir](open func(path string) (D, error), path string) error {
	dir, err := open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// SyncBeforeManifestMarker syncs the directory of path if path names one of the marker files that identify Pebble's current
// MANIFEST. A file system that is given to Pebble calls it before it creates a file.
//
// Pebble covers a new MANIFEST and its marker with one directory sync, so a power failure could persist the marker but not
// the MANIFEST, and the database could not be opened. The journals of ext4, XFS and Btrfs preserve the order of directory
// entries, and the MANIFEST itself has been synced by then, but other file systems give no such guarantee.
func SyncBeforeManifestMarker[D Dir](open func(path string) (D, error), path string) error {
	if !strings.HasPrefix(filepath.Base(path), "marker.manifest.") {
		return nil
	}
	return SyncDir(open, filepath.Dir(path))
}
