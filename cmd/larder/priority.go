package main

import (
	"os"
	"strconv"
	"syscall"
)

// maxNice is the nice value with the lowest priority.
const maxNice = 19

// lowerPriority lowers the process's CPU priority, because a backup often runs on the same machine as a node. On Linux
// the priority is per thread, and new threads inherit it.
func lowerPriority() {
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, 0, maxNice) // best effort
	threads, _ := os.ReadDir("/proc/self/task")
	for _, t := range threads {
		if id, err := strconv.Atoi(t.Name()); err == nil {
			_ = syscall.Setpriority(syscall.PRIO_PROCESS, id, maxNice)
		}
	}
}
