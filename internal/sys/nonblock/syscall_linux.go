package nonblock

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// Read is read(2) for a descriptor that never blocks.
func Read(fd int, b []byte) (int, unix.Errno) { return transfer(unix.SYS_READ, fd, b) }

// Write is write(2) for a descriptor that never blocks.
func Write(fd int, b []byte) (int, unix.Errno) { return transfer(unix.SYS_WRITE, fd, b) }

func transfer(call uintptr, fd int, b []byte) (int, unix.Errno) {
	n, _, errno := unix.RawSyscall(call, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}
