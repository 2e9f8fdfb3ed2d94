package pagecache

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

func mincore(start unsafe.Pointer, size int, pages []byte) error {
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(start), uintptr(size), uintptr(unsafe.Pointer(&pages[0]))); errno != 0 {
		return errno
	}
	return nil
}
