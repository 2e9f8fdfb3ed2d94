package diskspace

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine/store"
)

// Wrap returns a file system for a store whose operations may use the reserve.
func (r *Reserve) Wrap(fs vfs.FS) vfs.FS { return reservingFS{fs, r} }

// reservingFS wraps a store's file system so that its operations may use the reserve.
type reservingFS struct {
	vfs.FS
	reserve *Reserve
}

// Unwrap implements vfs.FS.
func (fs reservingFS) Unwrap() vfs.FS { return fs.FS }

// Create implements vfs.FS.
func (fs reservingFS) Create(name string, category vfs.DiskWriteCategory) (f vfs.File, err error) {
	if store.IsDataCopy(name) {
		return fs.FS.Create(name, category)
	}
	if store.IsDataFile(name) {
		if category != compactionCategory {
			return fs.createTable(name, category)
		}
		gate, dir := &fs.reserve.compactions, fs.PathDir(name)
		gate.wait()
		if f, err = fs.createTable(name, category); err != nil {
			return nil, gate.noteResult(dir, err)
		}
		return compactionFile{f, gate, dir}, nil
	}
	err = fs.reserve.Retry(func() (err error) { f, err = fs.FS.Create(name, category); return err })
	if err != nil {
		return nil, err
	}
	return reservingFile{f, fs.reserve}, nil
}

// createTable creates a table or value file.
func (fs reservingFS) createTable(name string, category vfs.DiskWriteCategory) (f vfs.File, err error) {
	err = fs.reserve.retryTableWrite(func() (err error) { f, err = fs.FS.Create(name, category); return err })
	if err != nil {
		return nil, err
	}
	return tableFile{f, fs.reserve}, nil
}

// Link implements vfs.FS.
func (fs reservingFS) Link(from, to string) error {
	return fs.reserve.Retry(func() error { return fs.FS.Link(from, to) })
}

// Rename implements vfs.FS.
func (fs reservingFS) Rename(from, to string) error {
	return fs.reserve.Retry(func() error { return fs.FS.Rename(from, to) })
}

// Remove implements vfs.FS.
func (fs reservingFS) Remove(name string) error {
	return fs.reserve.Retry(func() error { return fs.FS.Remove(name) })
}

// RemoveAll implements vfs.FS.
func (fs reservingFS) RemoveAll(name string) error {
	return fs.reserve.Retry(func() error { return fs.FS.RemoveAll(name) })
}

// MkdirAll implements vfs.FS.
func (fs reservingFS) MkdirAll(name string, perm os.FileMode) error {
	return fs.reserve.Retry(func() error { return fs.FS.MkdirAll(name, perm) })
}

// tableFile is a table or value file. See Reserve.retryTableWrite.
type tableFile struct {
	vfs.File
	reserve *Reserve
}

// Write implements vfs.File.
func (f tableFile) Write(b []byte) (written int, err error) {
	err = f.reserve.retryTableWrite(func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	return written, err
}

// Sync implements vfs.File.
func (f tableFile) Sync() error { return f.noteNoSpace(f.File.Sync()) }

// SyncData implements vfs.File.
func (f tableFile) SyncData() error { return f.noteNoSpace(f.File.SyncData()) }

// noteNoSpace records a full disk that a network file system reports only on a sync.
func (f tableFile) noteNoSpace(err error) error {
	if aof.IsNoSpace(err) {
		f.reserve.ReleaseHeadroom() // for the next attempt
		f.reserve.tableWriteFailed.Store(true)
	}
	return err
}

// reservingFile is a file whose writes may use the reserve. A failed sync is not retried, because the kernel may have
// dropped the dirty pages.
type reservingFile struct {
	vfs.File
	reserve *Reserve
}

// Write implements vfs.File.
func (f reservingFile) Write(b []byte) (written int, err error) {
	err = f.reserve.Retry(func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	return written, err
}
