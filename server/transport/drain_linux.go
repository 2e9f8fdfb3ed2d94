package transport

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// unreadInKernel returns the number of bytes that a socket has received and not returned yet.
func unreadInKernel(fd int) int {
	n, _ := unix.IoctlGetUint32(fd, unix.SIOCINQ) // 0 on failure
	return int(n)
}

// unacknowledgedInKernel returns the number of bytes written to a socket that the peer has not acknowledged. For a Unix socket,
// it is the memory of the bytes that the peer has not read.
func unacknowledgedInKernel(fd int) (bytes uint64, ok bool) { return queueLength(fd, unix.SIOCOUTQ) }

// untransmittedInKernel returns the number of bytes written to a TCP socket that have never left it.
func untransmittedInKernel(fd int) (bytes uint64, ok bool) { return queueLength(fd, unix.SIOCOUTQNSD) }

// queueLength returns the result of an ioctl, or 0. It bypasses the scheduler: the call never blocks, and each job of a worker needs it.
func queueLength(fd int, request uintptr) (bytes uint64, ok bool) {
	var n uint32
	_, _, errno := unix.RawSyscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(unsafe.Pointer(&n)))
	return uint64(n), errno == 0
}

// kernelHidesAcks reports whether unacknowledgedInKernel fails or always returns 0, as it does under gVisor.
func kernelHidesAcks() bool {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return true
	}
	defer unix.Close(pair[0])
	defer unix.Close(pair[1])
	_, _ = unix.Write(pair[0], []byte{0}) // after a failure, the queue is empty
	n, ok := unacknowledgedInKernel(pair[0])
	return !ok || n == 0
}

// isUnresponsive reports whether the peer of a TCP socket has sent nothing for the given time, and ignores repeated segments.
// A live peer whose window is full answers the probes of its window.
func isUnresponsive(fd int, silence time.Duration) bool {
	const minIgnored = 2 // one may be in flight
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil || time.Duration(info.Last_ack_recv)*time.Millisecond < silence {
		return false
	}
	ignoresData := info.Retransmits >= minIgnored && info.Last_data_sent < info.Last_ack_recv
	return ignoresData || info.Probes >= minIgnored
}

// hasFailed reports whether an open socket has been reset.
func hasFailed(fd int) bool {
	code, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR)
	return err != nil || code != 0
}

// holdLastSegment keeps a plain TCP socket from sending a partial segment before finishSending.
func holdLastSegment(c *Conn) {
	if s, ok := c.link.(*socket); ok {
		_ = unix.SetsockoptInt(s.sysfd, unix.IPPROTO_TCP, unix.TCP_CORK, 1) // fails for Unix sockets
	}
}

// finishSending ends the output of a plain socket, and reports whether the kernel has sent all of the connection's output.
func finishSending(c *Conn) bool {
	if s, ok := c.link.(*socket); ok {
		_ = unix.Shutdown(s.sysfd, unix.SHUT_WR) // fails if the peer is gone, which epoll reports too
	}
	unsent, _ := unix.IoctlGetUint32(c.sysfd, unix.SIOCOUTQNSD) // 0 for Unix sockets, which hold nothing back
	return unsent == 0
}

// lastInputAge returns the time since a TCP socket has last received data.
func lastInputAge(fd int) (age time.Duration, ok bool) {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return 0, false
	}
	return time.Duration(info.Last_data_recv) * time.Millisecond, true
}
