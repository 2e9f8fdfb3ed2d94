package main

import (
	"time"

	"golang.org/x/sys/unix"
)

// sleepExactly sleeps in a system call, because Go's timers can be a millisecond late in an idle process.
func sleepExactly(d time.Duration) {
	if d <= 0 {
		return
	}
	left := unix.NsecToTimespec(int64(d))
	for unix.Nanosleep(&left, &left) == unix.EINTR {
	}
}
