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
)

// diskReserve is room on the disk that is kept in files without contents, for writes that must not fail: those to the log, to raft.db and to a
// store's MANIFEST, and those of a start. When such a write finds the disk full, one file is removed and the write is repeated. From then
// on clients' writes are refused, until all files are there again. Tables of a store get nothing of it: a checkpoint without room fails
// and is tried again, and the log has its contents meanwhile.
type diskReserve struct {
	folder string
	part   int64                 // bytes of a file; 0: nothing is kept
	free   func() (int64, error) // bytes that may still be written to the disk
	full   atomic.Bool           // a write has found the disk full, and the reserve is not whole again
	denied atomic.Bool           // a table of a store had no room
	files  lock.Leaf             // held while files are removed or made
}

// reserveFolder is below the data folder.
const reserveFolder = "reserve"

const (
	reserveParts = 64 // each is smaller than what a start would take if it found it free
	reserveShare = 32 // of the disk that the reserve takes up at most
	mostReserve  = 64 << 20
	spareRoom    = 1 << 20 // bytes that have to be free beside the reserve before writes are taken again
)

// open makes the reserve of a data folder on a disk of so many bytes; 0: its size is not known.
func (r *diskReserve) open(dir string, disk int64, free func() (int64, error)) error {
	r.folder, r.free, r.part = filepath.Join(dir, reserveFolder), free, mostReserve/reserveParts
	if disk > 0 {
		r.part = min(r.part, disk/reserveShare/reserveParts)
	}
	return r.restore()
}

func (r *diskReserve) file(i int) string { return filepath.Join(r.folder, strconv.Itoa(i)) }

// release gives a file's room back to the disk, and returns false if there is none left. Writes are refused from here on.
func (r *diskReserve) release() bool {
	r.full.Store(true)
	r.files.Lock()
	defer r.files.Unlock()
	for i := reserveParts - 1; i >= 0 && r.part > 0; i-- {
		if os.Remove(r.file(i)) == nil {
			return true
		}
	}
	return false
}

// try repeats what fails because the disk is full, as long as the reserve has room for it.
func (r *diskReserve) try(do func() error) error {
	for {
		if err := do(); !aof.IsNoSpace(err) || !r.release() {
			return err
		}
	}
}

// restore makes the files that are missing, and with them some to spare. The error says why there is no room for them.
func (r *diskReserve) restore() error {
	r.files.Lock()
	defer r.files.Unlock()
	if r.part == 0 {
		return nil
	}
	if err := os.Mkdir(r.folder, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	for i := range reserveParts {
		if _, err := os.Stat(r.file(i)); err == nil {
			continue
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := r.room(r.part); err != nil {
			return err
		}
		if err := occupy(r.file(i), r.part); err != nil {
			return err
		}
	}
	spare := min(spareRoom, r.part*reserveParts)
	if err := r.room(spare); err != nil || !r.full.Load() {
		return err
	}
	probe := filepath.Join(r.folder, "spare") // a quota does not show in what is free
	err := occupy(probe, spare)
	if err == nil {
		err = os.Remove(probe)
	}
	return err
}

// room returns an error if the disk is known to have fewer bytes free.
func (r *diskReserve) room(bytes int64) error {
	if free, err := r.free(); err == nil && free < bytes {
		return syscall.ENOSPC
	}
	return nil
}

// occupy makes a file that takes up so much room on the disk. If it fails there is no file.
func occupy(name string, size int64) (err error) {
	unfinished := name + ".new"
	f, err := vfs.Default.Create(unfinished, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	err = f.Preallocate(0, size)
	if !aof.IsNoSpace(err) && (err != nil || !occupies(unfinished, size)) { // the file system reserves nothing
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

// occupies returns whether the file has its blocks.
func occupies(name string, size int64) bool {
	info, err := os.Stat(name)
	if err != nil {
		return false
	}
	s, ok := info.Sys().(*syscall.Stat_t)
	return ok && s.Blocks*512 >= size
}

// fillFile writes bytes that no file system can compress.
func fillFile(f vfs.File, size int64) error {
	block := make([]byte, 64<<10)
	random := rand.NewChaCha8([32]byte{})
	for at := int64(0); at < size; at += int64(len(block)) {
		_, _ = random.Read(block) // it never fails
		if _, err := f.Write(block[:min(size-at, int64(len(block)))]); err != nil {
			return err
		}
	}
	return f.Sync()
}

// openReserve makes the reserve, or what the disk has room for.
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
		n.log.Warn("no room is kept on the disk for the case that it is full", "dir", n.reserve.folder, "error", err)
	}
}

const diskIsFull = "the disk is full: writes are refused, and reads are served. Free space, and writes are taken again by themselves"

// leastLogRoom is the part of a log file that has to be left for writes when no further file can be made.
const leastLogRoom = 8

// noteRoom finds out whether the disk is full. It is called each second.
func (n *Node) noteRoom() {
	r, log := &n.reserve, n.AOF.Stats()
	if aof.IsNoSpace(log.PrepareErr) && log.Room < n.segmentSize(n.config.Load())/leastLogRoom {
		r.full.Store(true)
	}
	if r.full.Load() && log.PrepareErr == nil && r.restore() == nil {
		r.full.Store(false)
	}
	if !slices.ContainsFunc(n.All(), func(sh *Shard) bool { return sh.Checkpoints.Failing.Load() }) {
		r.denied.Store(false)
	}
	if full := r.full.Load(); full != n.warnedFull {
		n.warnedFull = full
		if full {
			n.log.Error(diskIsFull, "dir", n.config.Load().Dir)
		} else {
			n.log.Info("the disk has room again: writes are taken")
		}
	}
}

// DiskFull returns whether data has reached its bound on the disk, or the disk has no room.
func (n *Node) DiskFull() bool { return n.Disk.Full.Load() || n.reserve.lacks() }

// lacks returns whether something could not be written for want of room.
func (r *diskReserve) lacks() bool { return r.full.Load() || r.denied.Load() }

// reservingFS is a store's file system: all but tables and value files may use the reserve.
type reservingFS struct {
	vfs.FS
	reserve *diskReserve
}

// Unwrap implements vfs.FS.
func (fs reservingFS) Unwrap() vfs.FS { return fs.FS }

// Create implements vfs.FS.
func (fs reservingFS) Create(name string, category vfs.DiskWriteCategory) (f vfs.File, err error) {
	if store.IsDataFile(name) {
		f, err := fs.FS.Create(name, category)
		return tableFile{f, fs.reserve}, err
	}
	err = fs.reserve.try(func() (err error) { f, err = fs.FS.Create(name, category); return err })
	if err != nil {
		return nil, err
	}
	return reservingFile{f, fs.reserve}, nil
}

// Link implements vfs.FS.
func (fs reservingFS) Link(from, to string) error {
	return fs.reserve.try(func() error { return fs.FS.Link(from, to) })
}

// Rename implements vfs.FS.
func (fs reservingFS) Rename(from, to string) error {
	return fs.reserve.try(func() error { return fs.FS.Rename(from, to) })
}

// Remove implements vfs.FS.
func (fs reservingFS) Remove(name string) error {
	return fs.reserve.try(func() error { return fs.FS.Remove(name) })
}

// RemoveAll implements vfs.FS.
func (fs reservingFS) RemoveAll(name string) error {
	return fs.reserve.try(func() error { return fs.FS.RemoveAll(name) })
}

// MkdirAll implements vfs.FS.
func (fs reservingFS) MkdirAll(name string, perm os.FileMode) error {
	return fs.reserve.try(func() error { return fs.FS.MkdirAll(name, perm) })
}

// tableFile is a table, which gets nothing of the reserve.
type tableFile struct {
	vfs.File
	reserve *diskReserve
}

// Write implements vfs.File.
func (f tableFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	if aof.IsNoSpace(err) {
		f.reserve.denied.Store(true)
	}
	return n, err
}

// reservingFile is a file that may use the reserve. A sync that has failed is not repeated: the system may have dropped what was written.
type reservingFile struct {
	vfs.File
	reserve *diskReserve
}

// Write implements vfs.File.
func (f reservingFile) Write(b []byte) (written int, err error) {
	err = f.reserve.try(func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	return written, err
}
