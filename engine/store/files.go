package store

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

// files wraps the file system that Pebble uses. It mirrors the MANIFEST (manifest.go), copies the vital parts of tables
// (copies.go), tracks the descriptors of data files (restore.go), and adds six behaviors.
//
// Removals are deferred until Open has verified that the MANIFEST is complete. Pebble reads a MANIFEST up to the first bad
// record, and removes as obsolete every table that is not listed by then.
//
// Table writers yield between blocks. Compactions and checkpoints are CPU-bound, so on a machine with few cores a client would
// otherwise wait for the end of the scheduler's time slice (10 ms). Compactions also yield on reads, because they may read
// millions of deleted records without a write.
//
// The directory entry of a new MANIFEST is synced before the marker that points to it is created.
//
// A failed directory sync is fatal. Pebble would panic in some of these cases, on its own goroutines.
//
// All writes fail once the store has failed. Pebble's in-memory state may then lag behind the MANIFEST, and a further version
// edit (for example, one that removes a table again) would make the MANIFEST unreadable.
//
// OPTIONS files and write-ahead logs read as empty, because a flipped bit in one would keep Pebble from opening an intact store.
// It reads the former only to compare names that the MANIFEST and the tables have too, and the latter have no records.
type files struct {
	vfs.FS
	dir     string
	copyAll bool                 // see Options.CopyAll
	steps   Steps                // called before each write of a table, and each read of a compaction
	fatal   func(message string) // does not return
	failure func() error         // returns the error that forbids further writes, or nil

	collectionYield func(bytes int) // for the tables of a garbage collection

	written          atomic.Int64 // bytes, since Open
	stepBytes        atomic.Int64 // see Store.SetCrowded
	abortCompactions atomic.Bool  // reads and writes of compactions fail
	copyBytes        atomic.Int64 // the sum of copySizes
	manifest         manifestCopy

	mu struct {
		lock.Leaf
		checked bool     // resolveRemovals has been called
		keep    bool     // Open has failed, so no file is ever removed
		pending []string // paths whose removal is deferred

		copySizes   map[string]int64     // by the path of the data file
		descriptors map[string][]*handle // by path
	}
}

func newFiles(o *settings, fatal func(string), failure func() error) *files {
	f := &files{FS: o.FS, dir: o.Dir, copyAll: o.CopyAll, fatal: fatal, failure: failure, steps: o.Steps}
	f.manifest.busy = make(chan struct{}, 1)
	f.mu.copySizes, f.mu.descriptors = map[string]int64{}, map[string][]*handle{}
	return f
}

// resolveRemovals stops deferring removals. It removes the pending files, unless keep is set, in which case all pending and
// future removals are ignored.
func (f *files) resolveRemovals(keep bool) error {
	f.mu.Lock()
	pending := f.mu.pending
	f.mu.checked, f.mu.keep, f.mu.pending = true, keep, nil
	f.mu.Unlock()
	if keep {
		return nil
	}
	for _, name := range pending {
		if err := f.removeFile(name); err != nil && !isNotExist(err) {
			return err
		}
	}
	return nil
}

// isOpening reports whether the store is still being opened.
func (f *files) isOpening() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.mu.checked
}

// cancelRemovals discards the removals that have been deferred so far.
func (f *files) cancelRemovals() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.pending = nil
}

// Remove removes a file. Before resolveRemovals it only queues the removal, and after a failed Open it does nothing.
func (f *files) Remove(name string) error {
	f.mu.Lock()
	if !f.mu.checked {
		f.mu.pending = append(f.mu.pending, name)
	}
	skip := !f.mu.checked || f.mu.keep
	f.mu.Unlock()
	if skip {
		return nil
	}
	return f.removeFile(name)
}

// removeFile removes a file at once, with its copy or mirror.
func (f *files) removeFile(name string) error {
	f.removeCopy(name)
	if strings.HasPrefix(f.PathBase(name), manifestPrefix) {
		_ = f.FS.Remove(mirrorPath(f.FS, name)) // after a failure the next Open removes it
	}
	return f.FS.Remove(name)
}

// isTable reports whether a path is that of one of Pebble's tables, as opposed to one that is being built or cloned.
func (f *files) isTable(path string) bool {
	return strings.HasSuffix(path, ".sst") && path == f.PathJoin(f.dir, f.PathBase(path))
}

// Link creates a hard link, by which Pebble ingests a table.
func (f *files) Link(from, to string) error {
	err := f.FS.Link(from, to)
	if err == nil && f.isTable(to) {
		f.writeCopy(to, f.tableParts(f.PathBase(f.PathDir(from)) != stagingDirName))
	}
	return err
}

// compactionCategory is the category under which Pebble creates the output of compactions.
const compactionCategory vfs.DiskWriteCategory = "pebble-compaction"

var errCompactionAborted = errors.New("the store is closing")

// Create creates a file whose writes yield the CPU. It syncs the directory before it creates a MANIFEST marker.
func (f *files) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := fsutil.SyncBeforeManifestMarker(f.OpenDir, name); err != nil {
		return nil, err
	}
	file, err := f.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	if IsDataFile(name) {
		if file = (&bufferedFile{File: file}); f.isTable(name) {
			file = copiedTable{file, f, name}
		}
	} else if category == manifestCategory {
		if file, err = f.newManifestWriter(name, file); err != nil {
			return nil, err
		}
	}
	yield := f.steps.Compaction
	switch {
	case strings.HasSuffix(name, ".log"), category == manifestCategory:
		yield = nil
	case f.PathBase(f.PathDir(name)) == collectFolder:
		yield = f.collectionYield
	case f.PathBase(f.PathDir(name)) == ingestDirName:
		yield = f.steps.Checkpoint
	case f.PathBase(f.PathDir(name)) == stagingDirName:
		yield = f.steps.Install
	}
	return writtenFile{file, f, category == compactionCategory, yield}, nil
}

// Open opens a file. Only compactions open files for sequential reads (see pebbleOptions), so such files read ahead, yield
// the CPU and can be aborted.
func (f *files) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if strings.HasPrefix(f.PathBase(name), "OPTIONS-") || strings.HasSuffix(name, ".log") {
		return vfs.NewMemFile(nil), nil
	}
	file, err := f.FS.Open(name, opts...)
	if err == nil && strings.HasPrefix(f.PathBase(name), manifestPrefix) && f.isOpening() {
		f.manifest.begin(name, nil)
		return manifestReader{file, &f.manifest}, nil
	}
	if err != nil || !IsDataFile(name) {
		return file, err
	}
	if !slices.Contains(opts, vfs.SequentialReadsOption) {
		return f.trackDescriptor(name, file), nil
	}
	return compactedFile{&readAheadFile{File: file}, f}, nil
}

func (f *files) syncDir(name string) error { return fsutil.SyncDir(f.OpenDir, name) }

// OpenDir opens a directory for syncing. A failed sync is fatal.
func (f *files) OpenDir(name string) (vfs.File, error) {
	file, err := f.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return directory{file, name, f.fatal}, nil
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

// Unwrap returns the underlying file system, for vfs.Root.
func (f *files) Unwrap() vfs.FS { return f.FS }

// writtenFile is a file that is open for writing. Its writes are counted, yield the CPU, and fail once the store has failed.
type writtenFile struct {
	vfs.File
	files      *files
	compaction bool            // a compaction writes it
	yield      func(bytes int) // nil for the MANIFEST and the empty write-ahead log, which Pebble writes while it holds locks
}

func (f writtenFile) Write(p []byte) (int, error) {
	if err := f.files.failure(); err != nil {
		return 0, err
	}
	if f.compaction && f.files.abortCompactions.Load() {
		return 0, errCompactionAborted
	}
	if f.yield != nil {
		f.yield(len(p))
	}
	n, err := f.File.Write(p)
	f.files.written.Add(int64(n))
	return n, err
}

// compactedFile is an input file of a compaction. Its reads yield the CPU, and fail once compactions are aborted.
type compactedFile struct {
	vfs.File
	files *files
}

func (f compactedFile) ReadAt(p []byte, offset int64) (int, error) {
	if f.files.abortCompactions.Load() {
		return 0, errCompactionAborted
	}
	f.files.steps.Compaction(len(p))
	return f.File.ReadAt(p, offset)
}

// directory is an open directory whose Sync treats errors as fatal.
type directory struct {
	vfs.File
	name  string
	fatal func(message string)
}

func (f directory) Sync() error {
	if err := f.File.Sync(); err != nil {
		f.fatal("sync directory " + f.name + ": " + err.Error())
	}
	return nil
}
