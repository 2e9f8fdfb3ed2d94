package transport

import "golang.org/x/sys/unix"

// unreadInKernel returns the number of bytes that a socket has received and not returned yet.
func unreadInKernel(fd int) int {
	n, _ := unix.IoctlGetUint32(fd, unix.SIOCINQ) // 0 on failure
	return int(n)
}

// unacknowledgedInKernel returns the number of bytes written to a socket that the peer has not acknowledged. For a Unix socket,
// it is the memory of the bytes that the peer has not read.
func unacknowledgedInKernel(fd int) uint64 {
	n, _ := unix.IoctlGetUint32(fd, unix.SIOCOUTQ) // 0 on failure
	return uint64(n)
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
