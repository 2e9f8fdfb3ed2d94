package store

import (
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// readNoWait fills p from the page cache, and reports whether all of it was there.
func readNoWait(file vfs.File, p []byte, offset int64) (complete, supported bool) {
	fd := file.Fd()
	if fd == vfs.InvalidFd {
		return false, false
	}
	n, err := unix.Preadv2(int(fd), [][]byte{p}, offset, unix.RWF_NOWAIT)
	return err == nil && n == len(p), err == nil || err == unix.EAGAIN || err == unix.EINTR
}
