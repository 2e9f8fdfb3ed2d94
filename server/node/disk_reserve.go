package node

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/internal/datadir"
	"github.com/larder-db/larder/server/internal/governor"
)

// diskReserve holds disk space in placeholder files for writes that must not fail: those to the log, raft.db and a
// store's MANIFEST, and those needed to start. When such a write finds the disk full, one file is deleted and the write
// is retried. Client writes are then refused until all files have been recreated. Tables and value files can use a part
// of the reserve, and only while the node is freeing space (disk_full.go). Otherwise a checkpoint that runs out of space
// fails and is retried, and the log still has its data.
type diskReserve struct {
	dir              string
	fileSize         int64                 // bytes per file; 0 if there is no reserve
	free             func() (int64, error) // returns the free bytes on the disk
	full             atomic.Bool           // a write found the disk full, and the reserve has not been refilled
	tableWriteFailed atomic.Bool           // a write to a table or value file found the disk full
	filesLeft        atomic.Int32          // the files from 0 up to this number exist
	tableFiles       atomic.Int32          // how many files, counted from the last, tables and value files may use
	compactions      compactionGate
	filesMu          lock.Leaf // held while files are deleted or created
}

// minFreeBytes must be free besides the reserve before writes are accepted again.
const minFreeBytes = 1 << 20

// lendToTables calls do, during which writes to tables and value files may use all but floor files. Calls must not overlap.
func (r *diskReserve) lendToTables(floor int32, do func()) {
	r.tableFiles.Store(governor.ReserveFiles - floor)
	defer r.tableFiles.Store(0)
	do()
}

// retryTableWrite is retryWithReserve for a table or value file. It records a final lack of space.
func (r *diskReserve) retryTableWrite(do func() error) error {
	for {
		err := do()
		if !aof.IsNoSpace(err) {
			return err
		}
		if files := int(r.tableFiles.Load()); files == 0 || !r.releaseAbove(governor.ReserveFiles-files) {
			r.tableWriteFailed.Store(true)
			return err
		}
	}
}

// open creates the reserve in a data directory. disk is the size of the file system in bytes, or 0 if unknown.
func (r *diskReserve) open(dir string, disk int64, free func() (int64, error)) error {
	r.dir, r.free, r.fileSize = filepath.Join(dir, datadir.ReserveName), free, governor.ReserveFileSize(disk)
	return r.refill()
}

func (r *diskReserve) filePath(i int) string { return filepath.Join(r.dir, strconv.Itoa(i)) }

// release marks the disk as full, which refuses client writes, and deletes one reserve file. It returns false if none
// is left.
func (r *diskReserve) release() bool { return r.releaseAbove(0) }

// releaseForLargeAppend implements aof.Options.NoRoomForLarge. It goes below a follower's floor, because a full
// follower exits if it cannot store the entries that replace a conflicting suffix.
func (r *diskReserve) releaseForLargeAppend() bool {
	return r.releaseAbove(governor.TransientReserveFloor)
}

// releaseAbove is like release, but leaves floor files.
func (r *diskReserve) releaseAbove(floor int) bool {
	r.full.Store(true)
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	for i := governor.ReserveFiles - 1; i >= floor && r.fileSize > 0; i-- {
		if os.Remove(r.filePath(i)) == nil {
			r.filesLeft.Store(int32(i))
			return true
		}
	}
	return false
}

// retryWithReserve calls do. As long as do fails for lack of space, it releases a reserve file and calls do again.
func (r *diskReserve) retryWithReserve(do func() error) error {
	for {
		if err := do(); !aof.IsNoSpace(err) || !r.release() {
			return err
		}
	}
}

// refill recreates the missing reserve files. It returns an error if they do not fit, or leave less than minFreeBytes
// free.
func (r *diskReserve) refill() error {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	if r.fileSize == 0 {
		return nil
	}
	if err := os.Mkdir(r.dir, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	i := 0
	defer func() { r.filesLeft.Store(int32(i)) }()
	for ; i < governor.ReserveFiles; i++ {
		if _, err := os.Stat(r.filePath(i)); err == nil {
			continue
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := r.checkFree(r.fileSize); err != nil {
			return err
		}
		if err := allocateFile(r.filePath(i), r.fileSize); err != nil {
			return err
		}
	}
	spare := min(minFreeBytes, r.fileSize*governor.ReserveFiles)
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

// checkFree returns ENOSPC if the disk is known to have fewer than bytes free.
func (r *diskReserve) checkFree(bytes int64) error {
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
func isAllocated(name string, size int64) bool {
	info, err := os.Stat(name)
	if err != nil {
		return false
	}
	s, ok := info.Sys().(*syscall.Stat_t)
	return ok && s.Blocks*512 >= size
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

// openReserve creates as much of the disk reserve as fits. If it does not all fit, the node starts with writes refused.
func (n *Node) openReserve(dir string) {
	if n.options.OneOfMany {
		return
	}
	switch err := n.reserve.open(dir, n.Disk.size, n.Disk.free); {
	case aof.IsNoSpace(err):
		n.reserve.full.Store(true)
		n.warnedFull = true
		n.log.Error(diskIsFull, "dir", dir, "error", err)
	case err != nil:
		n.log.Warn("cannot create the disk reserve that protects against a full disk", "dir", n.reserve.dir, "error", err)
	}
}

const diskIsFull = "the disk is full: writes are refused, and reads are served. Delete keys or free space; writes then resume automatically"

// If no new log segment can be created, the disk counts as full once less than 1/minLogRoomDivisor of a segment is
// left.
const minLogRoomDivisor = 8

// checkDiskFull detects a full disk, refills the reserve once there is space again, and logs both transitions. It is
// called once a second.
func (n *Node) checkDiskFull() {
	r, log := &n.reserve, n.AOF.Stats()
	if aof.IsNoSpace(log.PrepareErr) && log.Room < n.segmentSize(n.config.Load())/minLogRoomDivisor {
		r.full.Store(true)
	}
	if r.full.Load() && log.PrepareErr == nil && r.refill() == nil {
		r.full.Store(false)
	}
	if !slices.ContainsFunc(n.All(), func(sh *Shard) bool { return sh.Checkpoints.Failing.Load() }) {
		r.tableWriteFailed.Store(false)
	}
	if full := r.full.Load() || n.decision().LowOnSpace; full != n.warnedFull {
		n.warnedFull = full
		if full {
			n.log.Error(diskIsFull, "dir", n.config.Load().Dir)
		} else {
			n.log.Info("the disk has room again: writes are accepted")
		}
	}
}

// DiskFull reports whether the data has reached its disk bound or the file system is full.
func (n *Node) DiskFull() bool { return n.decision().Full || n.shortOfSpace() }

// observe returns the state of the reserve.
func (r *diskReserve) observe() governor.Reserve {
	return governor.Reserve{InUse: r.full.Load(), TableWriteFailed: r.tableWriteFailed.Load()}
}

// reservingFS wraps a store's file system so that its operations may use the reserve.
type reservingFS struct {
	vfs.FS
	reserve *diskReserve
}

// Unwrap implements vfs.FS.
func (fs reservingFS) Unwrap() vfs.FS { return fs.FS }

// Create implements vfs.FS.
func (fs reservingFS) Create(name string, category vfs.DiskWriteCategory) (f vfs.File, err error) {
	if store.IsDataCopy(name) {
		return fs.FS.Create(name, category)
	}
	if store.IsDataFile(name) {
		if category == compactionCategory {
			fs.reserve.compactions.wait()
		}
		err = fs.reserve.retryTableWrite(func() (err error) { f, err = fs.FS.Create(name, category); return err })
		if category == compactionCategory {
			return compactionFile{tableFile{f, fs.reserve}, &fs.reserve.compactions}, err
		}
		return tableFile{f, fs.reserve}, err
	}
	err = fs.reserve.retryWithReserve(func() (err error) { f, err = fs.FS.Create(name, category); return err })
	if err != nil {
		return nil, err
	}
	return reservingFile{f, fs.reserve}, nil
}

// Link implements vfs.FS.
func (fs reservingFS) Link(from, to string) error {
	return fs.reserve.retryWithReserve(func() error { return fs.FS.Link(from, to) })
}

// Rename implements vfs.FS.
func (fs reservingFS) Rename(from, to string) error {
	return fs.reserve.retryWithReserve(func() error { return fs.FS.Rename(from, to) })
}

// Remove implements vfs.FS.
func (fs reservingFS) Remove(name string) error {
	return fs.reserve.retryWithReserve(func() error { return fs.FS.Remove(name) })
}

// RemoveAll implements vfs.FS.
func (fs reservingFS) RemoveAll(name string) error {
	return fs.reserve.retryWithReserve(func() error { return fs.FS.RemoveAll(name) })
}

// MkdirAll implements vfs.FS.
func (fs reservingFS) MkdirAll(name string, perm os.FileMode) error {
	return fs.reserve.retryWithReserve(func() error { return fs.FS.MkdirAll(name, perm) })
}

// tableFile is a table or value file. See diskReserve.retryTableWrite.
type tableFile struct {
	vfs.File
	reserve *diskReserve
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
		f.reserve.tableWriteFailed.Store(true)
	}
	return err
}

// reservingFile is a file whose writes may use the reserve. A failed sync is not retried, because the kernel may have
// dropped the dirty pages.
type reservingFile struct {
	vfs.File
	reserve *diskReserve
}

// Write implements vfs.File.
func (f reservingFile) Write(b []byte) (written int, err error) {
	err = f.reserve.retryWithReserve(func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	return written, err
}
