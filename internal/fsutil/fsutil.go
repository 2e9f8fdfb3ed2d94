// Package fsutil has the file system operations that several layers need: temporary files without a name, and syncing
// a directory.
package fsutil

import (
	"errors"
	"os"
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
