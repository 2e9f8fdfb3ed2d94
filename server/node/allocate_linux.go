package node

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// allocateSegment is aof.Options.Allocate for the operating system's file system.
func allocateSegment(f vfs.File, size, newSize int64) error {
	fd := int(f.Fd())
	if err := unix.Fallocate(fd, 0, size, newSize-size); err != nil {
		return errors.Join(err, unix.Ftruncate(fd, size)) // on a full disk, a part may have been allocated
	}
	return nil
}
