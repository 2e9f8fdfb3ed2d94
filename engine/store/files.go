package store

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/lock"
)

// files is the file system as Pebble sees it. It adds five things.
//
// Nothing is removed before Open has checked that the MANIFEST is whole: Pebble reads a MANIFEST up to the first bad
// record, takes every table that it has not heard of by then for a leftover, and removes it.
//
// The writer of a table lets other goroutines run between blocks: compactions and checkpoints are long stretches of computing, and on
// few cores a client would wait for the scheduler's time slice (10 ms) to end. So does a compaction that reads: it may read millions
// of deleted records without a write.
//
// The name of a new MANIFEST is durable before the marker that points to it is made. Pebble makes both durable with one sync
// of the folder, and a machine that stops before it might keep the later name and lose the earlier: there would be no store to
// open. Journals of ext4, xfs and btrfs keep the order of names, and the MANIFEST has been synced itself by then; others
// need not.
//
// A folder that can not be synced is fatal. Pebble would panic, in part of the cases and on goroutines of its own.
//
// Once the store has failed nothing is written any more. Pebble's state in memory may be behind the MANIFEST then: another
// version edit on top of it (one that removes a table for the second time, say) would make a MANIFEST that can not be read.
type files struct {
	vfs.FS
	yield func()               // called before each write of a table, and each read of a compaction
	fatal func(message string) // does not return
	over  func() error         // why nothing may be written any more, or nil

	written          atomic.Int64 // bytes, since Open
	stepBytes        atomic.Int64 // see Store.SetCrowded
	abortCompactions atomic.Bool  // reads and writes of compactions fail

	mu struct {
		lock.Leaf
		checked bool     // Open has decided
		keep    bool     // what it decided: nothing is removed, ever
		waiting []string // to be removed if it decides so
	}
}

func newFiles(fs vfs.FS, fatal func(string), over func() error, yield func()) *files {
	return &files{FS: fs, fatal: fatal, over: over, yield: yield}
}

// decide ends the wait: what Pebble wanted to remove goes, or is kept.
func (f *files) decide(keep bool) error {
	f.mu.Lock()
	waiting := f.mu.waiting
	f.mu.checked, f.mu.keep, f.mu.waiting = true, keep, nil
	f.mu.Unlock()
	if keep {
		return nil
	}
	for _, name := range waiting {
		if err := f.FS.Remove(name); err != nil && !isNotExist(err) {
			return err
		}
	}
	return nil
}

// keepWaiting cancels the removals that wait for decide.
func (f *files) keepWaiting() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.waiting = nil
}

// Remove puts off what must not be decided yet.
func (f *files) Remove(name string) error {
	f.mu.Lock()
	if !f.mu.checked {
		f.mu.waiting = append(f.mu.waiting, name)
	}
	wait := !f.mu.checked || f.mu.keep
	f.mu.Unlock()
	if wait {
		return nil
	}
	return f.FS.Remove(name)
}

// compactionCategory is the category under which Pebble creates the output of compactions.
const compactionCategory vfs.DiskWriteCategory = "pebble-compaction"

var errCompactionAborted = errors.New("the store is closing")

// manifestMarker begins the names of the files that say which MANIFEST is the current one.
const manifestMarker = "marker.manifest."

// Create makes a file whose writer yields.
func (f *files) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasPrefix(f.PathBase(name), manifestMarker) {
		if err := f.syncFolder(f.PathDir(name)); err != nil {
			return nil, err
		}
	}
	file, err := f.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	if IsDataFile(name) {
		file = &bufferedFile{File: file}
	}
	return writtenFile{file, f, category == compactionCategory, !strings.HasSuffix(name, ".log")}, nil
}

// Open opens a file. Sequential reads are those of compactions, see Store.pebbleOptions.
func (f *files) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, opts...)
	if err != nil || !slices.Contains(opts, vfs.SequentialReadsOption) {
		return file, err
	}
	return compactedFile{&readAheadFile{File: file}, f}, nil
}

func (f *files) syncFolder(name string) error {
	dir, err := f.OpenDir(name)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// OpenDir opens a folder for syncing.
func (f *files) OpenDir(name string) (vfs.File, error) {
	file, err := f.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return folder{file, name, f.fatal}, nil
}

// GetDiskUsage reports no more free space than a crowded store has. Pebble extends a compaction to neighboring tables only
// as long as all concurrent compactions together take half of that space.
func (f *files) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	u, err := f.FS.GetDiskUsage(path)
	if room := uint64(f.stepBytes.Load()) * uint64(maxCompactions()); room > 0 && room < u.AvailBytes {
		u = vfs.DiskUsage{AvailBytes: room, TotalBytes: room}
	}
	return u, err
}

// Unwrap is for vfs.Root.
func (f *files) Unwrap() vfs.FS { return f.FS }

type writtenFile struct {
	vfs.File
	files      *files
	compaction bool // a compaction writes it
	paced      bool // false for the empty write-ahead log, which Pebble writes while it holds its mutex
}

func (f writtenFile) Write(p []byte) (int, error) {
	if err := f.files.over(); err != nil {
		return 0, err
	}
	if f.compaction && f.files.abortCompactions.Load() {
		return 0, errCompactionAborted
	}
	if f.paced {
		f.files.yield()
	}
	n, err := f.File.Write(p)
	f.files.written.Add(int64(n))
	return n, err
}

type compactedFile struct {
	vfs.File
	files *files
}

func (f compactedFile) ReadAt(p []byte, offset int64) (int, error) {
	if f.files.abortCompactions.Load() {
		return 0, errCompactionAborted
	}
	f.files.yield()
	return f.File.ReadAt(p, offset)
}

type folder struct {
	vfs.File
	name  string
	fatal func(message string)
}

func (f folder) Sync() error {
	if err := f.File.Sync(); err != nil {
		f.fatal("sync folder " + f.name + ": " + err.Error())
	}
	return nil
}
