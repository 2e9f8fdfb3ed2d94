package lardertest

import "syscall"

// reservePort binds a socket to a loopback port without listening. Connections are then refused, and the kernel gives
// the port to no other test. A listener can still share it. The result releases the port, and is nil after a failure.
func reservePort(number int) (release func()) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	release = func() { _ = syscall.Close(fd) } // the socket has no data
	if syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) != nil ||
		syscall.Bind(fd, &syscall.SockaddrInet4{Port: number, Addr: [4]byte{127, 0, 0, 1}}) != nil {
		release()
		return nil
	}
	return release
}
