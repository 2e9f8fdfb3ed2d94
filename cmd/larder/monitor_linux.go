package main

import (
	"os"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The Go runtime has a monitor thread (sysmon). Whenever an idle process becomes active, the monitor polls every 20 µs,
// plus the thread's timer slack, which is 50 µs by default on Linux. It backs off only after a millisecond without
// work. A cluster node goes idle and wakes thousands of times per second, so its monitor uses a large share of its CPU
// time. A timer slack of one millisecond removes most of that cost.
//
// The drawback concerns a goroutine that blocks on file I/O while no P is idle: the monitor hands off its P only after
// two polls, which now takes longer (see server/processors.go).

// monitorSlack is the timer slack of the monitor thread.
const monitorSlack = time.Millisecond

// timerSlackEnv is the environment variable that passes the original timer slack, in nanoseconds, to the re-executed
// program.
const timerSlackEnv = "LARDER_TIMER_SLACK"

// originalSlack is the timer slack with which the process was started.
var originalSlack time.Duration

// init runs on the main thread. An execve from another thread would lose the attributes that only the main thread has,
// such as the parent-death signal.
func init() {
	if args, _ := argumentsOf(os.Args); len(args) > 0 && args[0] == "server" {
		relaxMonitor()
	}
}

// relaxMonitor raises the timer slack of the monitor thread. That thread starts before any of the program's code, and a
// thread can set only its own slack. But a thread inherits the slack of its creator, and the slack survives execve.
// relaxMonitor therefore sets the slack, re-executes the program, and then restores the original slack on the other
// threads. A few threads keep the monitor's slack, such as those that it starts. Nothing changes if execve fails or the
// slack is already at least monitorSlack.
func relaxMonitor() {
	if kept, ok := os.LookupEnv(timerSlackEnv); ok {
		_ = os.Unsetenv(timerSlackEnv) // cannot fail for a valid name
		if ns, err := strconv.ParseUint(kept, 10, 32); err == nil {
			originalSlack = time.Duration(ns)
			eachThread(func() { setTimerSlack(originalSlack) })
		}
		return
	}
	ns, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil || time.Duration(ns) >= monitorSlack {
		return
	}
	program, err := os.Executable()
	if err != nil {
		return
	}
	setTimerSlack(monitorSlack)
	_ = syscall.Exec(program, os.Args, append(os.Environ(), timerSlackEnv+"="+strconv.Itoa(ns)))
	setTimerSlack(time.Duration(ns)) // execve failed
}

// setTimerSlack sets the slack of the calling thread. It cannot fail.
func setTimerSlack(slack time.Duration) {
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(slack.Nanoseconds()), 0, 0, 0)
}

// withOriginalSlack calls start, which starts a child process, on a thread with the original timer slack. The current
// thread might have the monitor's.
func withOriginalSlack(start func() error) error {
	if originalSlack > 0 {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		setTimerSlack(originalSlack)
	}
	return start()
}

// eachThread runs do on the threads that run goroutines. It leaves enough idle threads behind that the monitor rarely
// has to start one.
func eachThread(do func()) {
	const enough = 16
	do() // inherited by the threads that this one starts
	var held, done sync.WaitGroup
	held.Add(enough)
	for range enough {
		done.Go(func() { // each on a different thread
			do() // inherited by the thread that the first LockOSThread starts
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			do()
			held.Done()
			held.Wait()
		})
	}
	done.Wait()
}
