package diskwatch

import (
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Wrap returns a file system whose operations are timed. I/O on a file's descriptor bypasses it, and must call Begin.
func (m *Monitor) Wrap(fs vfs.FS) vfs.FS {
	if m == nil {
		return fs
	}
	return watchedFS{fs, m}
}

type watchedFS struct {
	vfs.FS
	monitor *Monitor
}

// Unwrap implements vfs.FS.
func (fs watchedFS) Unwrap() vfs.FS { return fs.FS }

// open times the opening of a file whose reads are of the given kind.
func (fs watchedFS) open(reads Kind, open func() (vfs.File, error)) (vfs.File, error) {
	defer fs.monitor.Begin(Bulk, 0).End()
	f, err := open()
	if err != nil {
		return nil, err
	}
	return &watchedFile{File: f, monitor: fs.monitor, reads: reads}, nil
}

// Open implements vfs.FS.
func (fs watchedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	reads := Read
	if slices.Contains(opts, vfs.SequentialReadsOption) {
		reads = Bulk
	}
	return fs.open(reads, func() (vfs.File, error) { return fs.FS.Open(name, opts...) })
}

// Create implements vfs.FS.
func (fs watchedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.open(Read, func() (vfs.File, error) { return fs.FS.Create(name, category) })
}

// OpenReadWrite implements vfs.FS.
func (fs watchedFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return fs.open(Read, func() (vfs.File, error) { return fs.FS.OpenReadWrite(name, category, opts...) })
}

// OpenDir implements vfs.FS.
func (fs watchedFS) OpenDir(name string) (vfs.File, error) {
	return fs.open(Bulk, func() (vfs.File, error) { return fs.FS.OpenDir(name) })
}

// Link implements vfs.FS.
func (fs watchedFS) Link(from, to string) error {
	defer fs.monitor.Begin(Bulk, 0).End()
	return fs.FS.Link(from, to)
}

// Rename implements vfs.FS.
func (fs watchedFS) Rename(from, to string) error {
	defer fs.monitor.Begin(Bulk, 0).End()
	return fs.FS.Rename(from, to)
}

// Remove implements vfs.FS. RemoveAll is not timed, because its duration has no bound on a healthy disk either.
func (fs watchedFS) Remove(name string) error {
	defer fs.monitor.Begin(Bulk, 0).End()
	return fs.FS.Remove(name)
}

type watchedFile struct {
	vfs.File
	monitor  *Monitor
	reads    Kind
	unsynced atomic.Int64 // bytes written since the last sync began
}

func (f *watchedFile) Read(p []byte) (int, error) {
	defer f.monitor.Begin(Bulk, int64(len(p))).End()
	return f.File.Read(p)
}

func (f *watchedFile) ReadAt(p []byte, offset int64) (int, error) {
	defer f.monitor.Begin(f.reads, int64(len(p))).End()
	return f.File.ReadAt(p, offset)
}

func (f *watchedFile) Write(p []byte) (int, error) {
	defer f.beginWrite(p).End()
	return f.File.Write(p)
}

func (f *watchedFile) WriteAt(p []byte, offset int64) (int, error) {
	defer f.beginWrite(p).End()
	return f.File.WriteAt(p, offset)
}

func (f *watchedFile) beginWrite(p []byte) Operation {
	f.unsynced.Add(int64(len(p)))
	return f.monitor.Begin(Bulk, int64(len(p)))
}

func (f *watchedFile) Sync() error {
	defer f.monitor.Begin(Sync, f.unsynced.Swap(0)).End()
	return f.File.Sync()
}

func (f *watchedFile) SyncData() error {
	defer f.monitor.Begin(Sync, f.unsynced.Swap(0)).End()
	return f.File.SyncData()
}

func (f *watchedFile) SyncTo(length int64) (fullSync bool, err error) {
	defer f.monitor.Begin(Bulk, f.unsynced.Load()).End()
	return f.File.SyncTo(length)
}
