//go:build !linux || race

package nonblock

import "net"

// Wrap returns c. The race detector needs ordinary system calls to see that a message is sent before it is received.
func Wrap(c net.Conn) net.Conn { return c }
