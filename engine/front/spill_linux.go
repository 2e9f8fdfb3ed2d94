package front

import (
	"bytes"
	"errors"
	"os"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

// allocateFile reserves disk space for a range of a file.
func allocateFile(f *os.File, offset, n int64) error {
	for {
		switch err := unix.Fallocate(int(f.Fd()), 0, offset, n); {
		case errors.Is(err, unix.EOPNOTSUPP):
			return writeZeros(f, offset, n)
		case !errors.Is(err, unix.EINTR):
			return err
		}
	}
}

// statm is a descriptor of /proc/self/statm, or -1. It stays open.
var statm = sync.OnceValue(func() int {
	fd, _ := unix.Open("/proc/self/statm", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	return fd
})

// mappedFileBytes returns the size of the process's resident pages that belong to files; 0 if that is unknown.
func mappedFileBytes() int64 {
	var buf [128]byte
	n, err := unix.Pread(statm(), buf[:], 0)
	if err != nil {
		return 0
	}
	_, text, _ := bytes.Cut(buf[:n], []byte(" ")) // total size
	_, text, _ = bytes.Cut(text, []byte(" "))     // resident size
	text, _, _ = bytes.Cut(text, []byte(" "))
	pages, _ := strconv.ParseInt(string(text), 10, 64)
	return pages * int64(os.Getpagesize())
}

// punchHole frees the disk space of a range of a file.
func punchHole(f *os.File, offset, n int64) error {
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, n)
}

// openPagemap returns /proc/self/pagemap, which stays open.
var openPagemap = sync.OnceValues(func() (*os.File, error) { return os.Open("/proc/self/pagemap") })

const zfsMagic = 0x2fc12fc1

// mayCopyOnWrite reports whether overwriting the allocated blocks of a file may need more disk space. An unknown file
// system, such as an overlay, is assumed to, unless a private mapping could not be written back.
func mayCopyOnWrite(f *os.File) bool {
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) == nil {
		switch uint32(fs.Type) {
		case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.TMPFS_MAGIC:
			return false
		case unix.BTRFS_SUPER_MAGIC, unix.BCACHEFS_SUPER_MAGIC, zfsMagic:
			return true
		}
	}
	_, err := openPagemap()
	return err == nil
}
