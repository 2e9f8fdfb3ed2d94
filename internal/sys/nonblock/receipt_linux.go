package nonblock

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

var _ [unix.SizeofMsghdr]byte = [unsafe.Offsetof(Receipt{}.count)]byte{}

// Write is write(2) for a socket, and stores the result in the receipt, which is nil or empty. b must not be on a stack. After EFAULT, the
// bytes may have been sent without being counted.
func (r *Receipt) Write(fd int, b []byte) (int, unix.Errno) {
	if r == nil {
		return Write(fd, b)
	}
	r.vector = [2]uint64{uint64(uintptr(unsafe.Pointer(unsafe.SliceData(b)))), uint64(len(b))}
	r.header = [7]uint64{2: uint64(uintptr(unsafe.Pointer(&r.vector))), 3: 1} // msg_iov and msg_iovlen
	_, _, errno := unix.RawSyscall6(unix.SYS_SENDMMSG, uintptr(fd), uintptr(unsafe.Pointer(r)), 1, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, 0, 0)
	runtime.KeepAlive(b)
	return int(r.Bytes()), errno
}
