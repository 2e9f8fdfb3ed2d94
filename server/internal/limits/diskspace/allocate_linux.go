package diskspace

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// minFreeSegments is the free space, in segments, below which the log takes its space in small steps. A checkpoint may
// need the rest.
const minFreeSegments = 8

// AllocateSegment is aof.Options.Allocate for the operating system's file system.
func AllocateSegment(f vfs.File, size, newSize int64) error {
	fd := int(f.Fd())
	var fs unix.Statfs_t
	if err := unix.Fstatfs(fd, &fs); err != nil {
		return err
	}
	if int64(fs.Bavail)*int64(fs.Bsize) < minFreeSegments*newSize {
		return unix.ENOSPC
	}
	if err := unix.Fallocate(fd, 0, size, newSize-size); err != nil {
		return errors.Join(err, unix.Ftruncate(fd, size)) // on a full disk, a part may have been allocated
	}
	return nil
}
