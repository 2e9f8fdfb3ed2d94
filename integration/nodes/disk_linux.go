package nodes

import (
	"fmt"
	"syscall"
)

// mount mounts a tmpfs of size bytes at dir.
func mount(dir string, size int64) error {
	return syscall.Mount("larder-test", dir, "tmpfs", 0, fmt.Sprintf("size=%d", size))
}

func unmount(dir string) { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }
