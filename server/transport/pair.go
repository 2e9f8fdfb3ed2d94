package transport

import (
	"fmt"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Pair returns both ends of an in-process connection. Both support EndWriting.
func Pair() (a, b net.Conn, err error) {
	syscall.ForkLock.RLock() // keep child processes from inheriting the descriptors
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err == nil {
		unix.CloseOnExec(fds[0])
		unix.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, fmt.Errorf("transport: socketpair: %w", err)
	}
	var ends [2]net.Conn
	for i, fd := range fds {
		f := os.NewFile(uintptr(fd), "pair")
		conn, fileErr := net.FileConn(f) // duplicates the descriptor
		_ = f.Close()                    // nothing was written to it
		if fileErr != nil {
			err = fmt.Errorf("transport: socketpair: %w", fileErr)
			continue
		}
		ends[i] = conn
	}
	if err != nil {
		for _, conn := range ends {
			if conn != nil {
				_ = conn.Close() // never used
			}
		}
		return nil, nil, err
	}
	return ends[0], ends[1], nil
}

// EndWriting closes the write side of conn and of the connections that it wraps; reading remains possible. It returns
// false if none of them supports that.
func EndWriting(conn net.Conn) (closed bool) {
	for ; conn != nil; conn = unwrapConn(conn) {
		if c, ok := conn.(interface{ CloseWrite() error }); ok {
			_ = c.CloseWrite() // fails only if the peer is gone
			closed = true
		}
	}
	return closed
}
