package peer

import "golang.org/x/sys/unix"

// unacknowledged returns the length of a TCP socket's send queue, or 0 if it is unknown.
func unacknowledged(socket uintptr) int {
	n, _ := unix.IoctlGetInt(int(socket), unix.SIOCOUTQ)
	return n
}
