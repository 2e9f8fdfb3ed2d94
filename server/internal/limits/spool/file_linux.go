package spool

import (
	"os"

	"golang.org/x/sys/unix"
)

// punchHole frees the disk space of a range, if the file system supports that.
func punchHole(f *os.File, offset, length int64) {
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // on failure, the space is freed when the file is closed
			_ = unix.Fallocate(int(fd), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
		})
	}
}
