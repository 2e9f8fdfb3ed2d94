// Package writeback simulates how Linux treats a failed sync: it marks the unwritten pages clean. Reads then return the new
// contents from the page cache, and later syncs succeed without writing them. The disk keeps the old contents until the page
// is written again, which only a power failure reveals.
package writeback

import (
	"errors"
	"maps"
	"os"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const pageSize = 4096

// FS is a file system whose syncs can fail. The underlying file system plays the page cache, and must not block.
type FS struct {
	vfs.FS
	syncError func() error

	mu    sync.Mutex
	files map[string]pages // by path
}

// pages holds the pages of a file that differ from the disk, by offset.
type pages map[int64]page

type page struct {
	onDisk []byte // may be short; the rest is zeros
	dirty  bool   // the next sync writes the page
	failed bool   // a sync has failed to write it
}

// New wraps a file system. syncError is called for each sync, and returns the error with which it fails, or nil.
func New(fs vfs.FS, syncError func() error) *FS {
	return &FS{FS: fs, syncError: syncError, files: map[string]pages{}}
}

// Inherit takes over the pages that old has failed to write. It is for a clone of the file system after a process has
// ended.
func (fs *FS) Inherit(old *FS) {
	old.mu.Lock()
	defer old.mu.Unlock()
	for path, all := range old.files {
		failed := maps.Clone(all)
		maps.DeleteFunc(failed, func(_ int64, p page) bool { return !p.failed })
		fs.files[path] = failed
	}
}

// Forget restores the old contents of the pages that syncs have failed to write. clone is the file system after a power
// failure.
func (fs *FS) Forget(clone vfs.FS) error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	var errs []error
	for path, all := range fs.files {
		for offset, p := range all {
			if p.failed {
				errs = append(errs, restore(clone, path, offset, p.onDisk))
			}
		}
	}
	return errors.Join(errs...)
}

// restore overwrites the page at offset, as far as the file has it.
func restore(fs vfs.FS, path string, offset int64, content []byte) error {
	info, err := fs.Stat(path)
	if errors.Is(err, os.ErrNotExist) || err == nil && info.Size() <= offset {
		return nil
	} else if err != nil {
		return err
	}
	f, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	b := make([]byte, min(pageSize, info.Size()-offset))
	copy(b, content)
	_, err = f.WriteAt(b, offset)
	return errors.Join(err, f.Sync(), f.Close())
}

// open wraps a file that has been opened for writing.
func (fs *FS) open(path string, isNew bool, f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if isNew || fs.files[path] == nil {
		fs.files[path] = pages{}
	}
	return &file{File: f, fs: fs, pages: fs.files[path]}, nil
}

// Create implements vfs.FS.
func (fs *FS) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(path, category)
	return fs.open(path, true, f, err)
}

// OpenReadWrite implements vfs.FS.
func (fs *FS) OpenReadWrite(path string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(path, category, opts...)
	return fs.open(path, false, f, err)
}

// OpenDir implements vfs.FS. A directory has no pages, so a later sync makes up for a failed one.
func (fs *FS) OpenDir(path string) (vfs.File, error) {
	f, err := fs.FS.OpenDir(path)
	if err != nil {
		return nil, err
	}
	return &file{File: f, fs: fs}, nil
}

// Rename implements vfs.FS.
func (fs *FS) Rename(from, to string) error {
	err := fs.FS.Rename(from, to)
	if err == nil {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		fs.files[to] = fs.files[from]
		delete(fs.files, from)
	}
	return err
}

// Remove implements vfs.FS.
func (fs *FS) Remove(path string) error { return fs.removed(path, fs.FS.Remove(path)) }

// RemoveAll implements vfs.FS.
func (fs *FS) RemoveAll(path string) error { return fs.removed(path, fs.FS.RemoveAll(path)) }

// removed discards the pages of the files at or below path, unless their removal has failed with err.
func (fs *FS) removed(path string, err error) error {
	if err == nil {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		dir := path + "/"
		maps.DeleteFunc(fs.files, func(name string, _ pages) bool { return name == path || strings.HasPrefix(name, dir) })
	}
	return err
}

// Unwrap implements vfs.FS.
func (fs *FS) Unwrap() vfs.FS { return fs.FS }

type file struct {
	vfs.File
	fs     *FS
	pages  pages // guarded by fs.mu
	offset int64 // of the next Write
}

// dirtyLocked marks the pages that a write is about to change.
func (f *file) dirtyLocked(offset int64, n int) {
	size := int64(0)
	if info, err := f.Stat(); err == nil {
		size = info.Size()
	}
	for at := offset &^ (pageSize - 1); at < offset+int64(n); at += pageSize {
		p, known := f.pages[at]
		if !known && at < size {
			p.onDisk = make([]byte, min(pageSize, size-at))
			_, _ = f.ReadAt(p.onDisk, at) // it is within the file
		}
		p.dirty = true
		f.pages[at] = p
	}
}

func (f *file) Write(b []byte) (int, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	f.dirtyLocked(f.offset, len(b))
	n, err := f.File.Write(b)
	f.offset += int64(n)
	return n, err
}

func (f *file) WriteAt(b []byte, offset int64) (int, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	f.dirtyLocked(offset, len(b))
	return f.File.WriteAt(b, offset)
}

func (f *file) SyncData() error { return f.Sync() }

func (f *file) Sync() error {
	err := f.fs.syncError()
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	for at, p := range f.pages {
		if err != nil {
			f.pages[at] = page{onDisk: p.onDisk, failed: true}
		} else if p.dirty {
			delete(f.pages, at)
		}
	}
	if err != nil {
		return err
	}
	return f.File.Sync()
}
