package main

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// setRealtime sets whether the threads of this process preempt all ordinary ones. New threads and processes inherit that.
func setRealtime(on bool) error {
	attr := unix.SchedAttr{Policy: unix.SCHED_NORMAL}
	if on {
		attr = unix.SchedAttr{Policy: unix.SCHED_FIFO, Priority: 1}
	}
	for range 2 { // a thread may start another during the first pass
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name()) // all names are numbers
			if err := unix.SchedSetAttr(id, &attr, 0); err != nil && err != unix.ESRCH {
				return err
			}
		}
	}
	return nil
}
