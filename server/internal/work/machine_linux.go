package work

import (
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/internal/sys/cgroup"
)

// threadTime returns the ID of the calling thread and the CPU time that it has used. The ID is 0 if they are unknown.
func threadTime() (thread int, used time.Duration) {
	var t unix.Timespec
	if unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) != nil {
		return 0, 0
	}
	return unix.Gettid(), time.Duration(t.Nano())
}

// cpuQuota returns the CPUs that the process's cgroup allows, or 0 if it allows all of them.
func cpuQuota() float64 {
	if quota := cgroup.CPUQuota(os.DirFS("/")); quota < float64(runtime.NumCPU()) {
		return quota
	}
	return 0
}

// yieldThread lets the kernel run other threads that wait for this CPU.
func yieldThread() { _, _, _ = unix.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0) }

// processTime returns the CPU time that the process has used, or 0 if it is unknown.
func processTime() time.Duration {
	var t unix.Timespec
	if unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) != nil {
		return 0
	}
	return time.Duration(t.Nano())
}
