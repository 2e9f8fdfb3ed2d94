package uncached

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// setDirect turns direct I/O on or off for a file, and reports whether that has succeeded.
func setDirect(file vfs.File, on bool) bool {
	flags := 0
	if on {
		flags = unix.O_DIRECT
	}
	if file.Fd() == vfs.InvalidFd {
		return false
	}
	_, err := unix.FcntlInt(file.Fd(), unix.F_SETFL, flags)
	return err == nil
}

// Drop removes the pages that overlap a range of a file from the page cache. The kernel keeps dirty pages, and large
// folios that reach beyond the range.
func Drop(file vfs.File, offset, size int64) {
	if file.Fd() == vfs.InvalidFd {
		return
	}
	page := int64(os.Getpagesize())
	from, to := offset&^(page-1), (offset+size+page-1)&^(page-1)
	_ = unix.Fadvise(int(file.Fd()), from, to-from, unix.FADV_DONTNEED) // only a hint
}
