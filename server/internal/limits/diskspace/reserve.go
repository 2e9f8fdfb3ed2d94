package diskspace

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// A Reserve holds disk space in placeholder files for writes that must not fail: those to the log, raft.db and a
// store's MANIFEST, and those needed to start. When such a write finds the disk full, one file is deleted and the write
// is retried. Client writes are then refused until all files have been recreated. Tables and value files can use a part
// of the reserve, and only while the node is freeing space. Otherwise a checkpoint that runs out of space
// fails and is retried, and the log still has its data. A cache holds further space as headroom, which any write may use.

// Reserve is a node's set of placeholder files. The zero value has none.
type Reserve struct {
	dir              string
	fileSize         atomic.Int64          // bytes per file; 0 if there is no reserve
	free             func() (int64, error) // returns the free bytes on the disk
	full             atomic.Bool           // a write found the disk full, and the reserve has not been refilled
	tableWriteFailed atomic.Bool           // a write to a table or value file found the disk full
	maxFileSize      int64
	filesLeft        atomic.Int32 // the files from 0 up to this number exist
	tableFiles       atomic.Int32 // how many files, counted from the last, tables and value files may use
	compactions      compactionGate
	headroom         headroom
	filesMu          lock.Leaf // held while files are deleted or created
}

// minFreeBytes must be free besides the reserve before writes are accepted again.
const minFreeBytes = 1 << 20

// LendToTables calls do, during which writes to tables and value files may use all but floor files. Calls must not overlap.
func (r *Reserve) LendToTables(floor int32, do func()) {
	r.tableFiles.Store(governor.ReserveFiles - floor)
	defer r.tableFiles.Store(0)
	do()
}

// retryTableWrite is Retry for a table or value file. It records a final lack of space.
func (r *Reserve) retryTableWrite(do func() error) error {
	for {
		err := do()
		if !aof.IsNoSpace(err) {
			return err
		}
		if r.ReleaseHeadroom() {
			continue
		}
		if files := int(r.tableFiles.Load()); files == 0 || !r.releaseAbove(governor.ReserveFiles-files) {
			r.tableWriteFailed.Store(true)
			return err
		}
	}
}

// Open creates the reserve in a data directory. disk is the size of the file system in bytes, or 0 if unknown.
// The files keep their size, or are as small as for a node without data, until Resize is called. Larger ones may not fit, and
// an intact reserve would then count as exhausted.
func (r *Reserve) Open(dir string, disk int64, free func() (int64, error)) error {
	r.dir, r.free, r.maxFileSize = filepath.Join(dir, datadir.ReserveName), free, governor.ReserveFileSize(disk)
	size := r.existingFileSize(governor.MinReserveFileSize(disk))
	if size == 0 {
		bytes, err := free()
		size = governor.Space{Size: disk, Free: bytes, FreeKnown: err == nil}.ReserveFile(0)
	}
	r.fileSize.Store(min(size, r.maxFileSize))
	r.headroom.bytes.Store(allocatedBytes(r.headroomPath()))
	return r.Refill()
}

// existingFileSize returns the size of the smallest file that holds space, but at least minSize, or 0 if there is none. The
// sizes differ after an interrupted Resize.
func (r *Reserve) existingFileSize(minSize int64) (size int64) {
	for i := range governor.ReserveFiles {
		if bytes := allocatedBytes(r.filePath(i)); 2*bytes >= minSize && (size == 0 || bytes < size) {
			size = max(bytes, minSize)
		}
	}
	return size
}

// Resize replaces the files with others of the given size, one at a time. It does nothing while the reserve is incomplete or
// in use. After an error all files still exist, with either size.
func (r *Reserve) Resize(size int64) error {
	size = min(size, r.maxFileSize)
	if size == r.FileSize() {
		return nil
	}
	for i := range governor.ReserveFiles {
		if resized, err := r.resizeFile(i, size); !resized {
			return err
		}
	}
	r.fileSize.Store(size)
	return nil
}

func (r *Reserve) resizeFile(i int, size int64) (resized bool, err error) {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	if r.full.Load() || r.filesLeft.Load() < governor.ReserveFiles {
		return false, nil
	}
	if size > r.FileSize() && isAllocated(r.filePath(i), size) {
		return true, nil
	}
	if err = r.checkFree(size + minFreeBytes); err == nil {
		err = allocateFile(r.filePath(i), size)
	}
	return err == nil, err
}

func (r *Reserve) filePath(i int) string { return filepath.Join(r.dir, strconv.Itoa(i)) }

// Release frees the headroom. Without any, it marks the disk as full, which refuses client writes, and deletes one reserve
// file. It returns false if none is left.
func (r *Reserve) Release() bool { return r.ReleaseHeadroom() || r.releaseAbove(0) }

// ReleaseForLargeAppend implements aof.Options.NoRoomForLarge. It goes below a follower's floor, because a full
// follower exits if it cannot store the entries that replace a conflicting suffix.
func (r *Reserve) ReleaseForLargeAppend() bool {
	return r.ReleaseHeadroom() || r.releaseAbove(governor.TransientReserveFloor)
}

// releaseAbove is like Release, but leaves floor files.
func (r *Reserve) releaseAbove(floor int) bool {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	r.full.Store(true)
	for i := governor.ReserveFiles - 1; i >= floor && r.FileSize() > 0; i-- {
		if os.Remove(r.filePath(i)) == nil {
			r.filesLeft.Store(int32(i))
			return true
		}
	}
	return false
}

// Retry calls do. As long as do fails for lack of space, it releases a reserve file and calls do again.
func (r *Reserve) Retry(do func() error) error {
	for {
		if err := do(); !aof.IsNoSpace(err) || !r.Release() {
			return err
		}
	}
}

// Refill recreates the missing files, after which the reserve is no longer in use. It returns an error if they do not fit,
// or leave less than minFreeBytes free.
func (r *Reserve) Refill() error {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	err := r.createFilesLocked()
	if aof.IsNoSpace(err) && r.Headroom() > 0 {
		r.removeHeadroomLocked()
		err = r.createFilesLocked()
	}
	if err == nil {
		r.full.Store(false) // under the lock, or the flag of a concurrent release would be lost
	}
	return err
}

func (r *Reserve) createFilesLocked() error {
	if r.FileSize() == 0 {
		return nil
	}
	if err := os.Mkdir(r.dir, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	i := 0
	defer func() { r.filesLeft.Store(int32(i)) }()
	for ; i < governor.ReserveFiles; i++ {
		if r.holdsSpace(i) {
			continue
		}
		if err := r.checkFree(r.FileSize()); err != nil {
			return err
		}
		if err := allocateFile(r.filePath(i), r.FileSize()); err != nil {
			return err
		}
	}
	spare := min(minFreeBytes, r.FileSize()*governor.ReserveFiles)
	if err := r.checkFree(spare); err != nil || !r.full.Load() {
		return err
	}
	probe := filepath.Join(r.dir, "spare") // free space does not reflect quotas
	err := allocateFile(probe, spare)
	if err == nil {
		err = os.Remove(probe)
	}
	return err
}

// holdsSpace reports whether reserve file i exists and occupies disk space. In a copy of the data directory it is empty or sparse.
// The size of the files depends on that of the disk, so half of it suffices.
func (r *Reserve) holdsSpace(i int) bool { return isAllocated(r.filePath(i), (r.FileSize()+1)/2) }

// checkFree returns ENOSPC if the disk is known to have fewer than bytes free.
func (r *Reserve) checkFree(bytes int64) error {
	if free, err := r.free(); err == nil && free < bytes {
		return syscall.ENOSPC
	}
	return nil
}

// allocateFile creates a file that occupies size bytes on disk. It leaves no file behind on failure.
func allocateFile(name string, size int64) (err error) {
	unfinished := name + ".new"
	f, err := vfs.Default.Create(unfinished, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	err = f.Preallocate(0, size)
	if !aof.IsNoSpace(err) && (err != nil || !isAllocated(unfinished, size)) { // the file system does not support preallocation
		err = fillFile(f, size)
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(unfinished, name)
	}
	if err != nil {
		err = errors.Join(err, os.Remove(unfinished))
	}
	return err
}

// isAllocated reports whether at least size bytes of disk blocks are allocated to the file.
func isAllocated(name string, size int64) bool { return allocatedBytes(name) >= size }

// allocatedBytes returns the size of a file's disk blocks, or 0 if it is unknown.
func allocatedBytes(name string) int64 {
	if info, err := os.Stat(name); err == nil {
		if s, ok := info.Sys().(*syscall.Stat_t); ok {
			return s.Blocks * 512
		}
	}
	return 0
}

// fillFile writes size incompressible bytes to f and syncs it.
func fillFile(f vfs.File, size int64) error {
	block := make([]byte, 64<<10)
	random := rand.NewChaCha8([32]byte{})
	for at := int64(0); at < size; at += int64(len(block)) {
		_, _ = random.Read(block) // never fails
		if _, err := f.Write(block[:min(size-at, int64(len(block)))]); err != nil {
			return err
		}
	}
	return f.Sync()
}

// Observe returns the state of the reserve.
func (r *Reserve) Observe() governor.Reserve {
	return governor.Reserve{InUse: r.full.Load(), TableWriteFailed: r.tableWriteFailed.Load()}
}

// InUse reports whether a write has found the disk full, and the reserve has not been refilled since.
func (r *Reserve) InUse() bool { return r.full.Load() }

// NoteFull puts the reserve in use without deleting a file.
func (r *Reserve) NoteFull() { r.full.Store(true) }

// NoteCheckpointsSucceed forgets that writes to tables have failed.
func (r *Reserve) NoteCheckpointsSucceed() { r.tableWriteFailed.Store(false) }

// FileSize returns the size of one file, or 0 if there is no reserve.
func (r *Reserve) FileSize() int64 { return r.fileSize.Load() }

// AtFloor reports whether at most floor files are left.
func (r *Reserve) AtFloor(floor int32) bool { return r.filesLeft.Load() <= floor }

// RejectsEntries implements raftfsm.Options.DiskFull.
func (r *Reserve) RejectsEntries() bool { return r.InUse() && r.AtFloor(governor.FollowerReserveFloor) }
