package main

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// pollSockets waits until a socket is ready, or the timeout has passed. With keepsP, it does not tell Go's scheduler that it waits.
func pollSockets(sockets []unix.PollFd, timeout time.Duration, keepsP bool) error {
	spec := unix.NsecToTimespec(int64(timeout))
	if !keepsP {
		_, err := unix.Ppoll(sockets, &spec, nil)
		return err
	}
	_, _, errno := unix.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&sockets[0])), uintptr(len(sockets)), uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}
