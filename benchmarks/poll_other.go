//go:build !linux

package main

import (
	"time"

	"golang.org/x/sys/unix"
)

// pollSockets waits until a socket is ready, or the timeout has passed. It does not wait for less than a millisecond.
func pollSockets(sockets []unix.PollFd, timeout time.Duration, _ bool) error {
	_, err := unix.Poll(sockets, int(timeout.Milliseconds()))
	return err
}
