package main

import (
	"time"

	"golang.org/x/sys/unix"
)

// processCPUTime returns the CPU time of all past and present threads of a process. Unlike /proc, it is not rounded to 10 ms.
func processCPUTime(pid int) (time.Duration, error) {
	const schedulerClock = 2
	var spec unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|schedulerClock), &spec) // the ID that clock_getcpuclockid(3) returns
	return time.Duration(spec.Nano()), err
}
