package main

import (
	"time"

	"golang.org/x/sys/unix"
)

// pollSockets waits until a socket is ready, or the timeout has passed.
func pollSockets(sockets []unix.PollFd, timeout time.Duration) error {
	spec := unix.NsecToTimespec(int64(timeout))
	_, err := unix.Ppoll(sockets, &spec, nil)
	return err
}
