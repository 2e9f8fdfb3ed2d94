package spawn

import (
	"os/exec"
	"runtime"
	"sync"
	"syscall"
)

// starter returns the channel of a dedicated thread that starts all processes. The kernel sends Pdeathsig when the parent thread
// exits, and a thread locked to a goroutine exits with it, possibly long before the test binary.
var starter = sync.OnceValue(func() chan<- func() {
	work := make(chan func())
	go serveStarts(work)
	return work
})

// serveStarts runs until the test binary exits. Checks for leaked goroutines must ignore it.
func serveStarts(work <-chan func()) {
	runtime.LockOSThread()
	for do := range work {
		do()
	}
}

// onStarter runs do on the thread that starts processes.
func onStarter(do func() error) error {
	result := make(chan error)
	starter() <- func() { result <- do() }
	return <-result
}

// killOnParentExit makes the kernel kill the process when the thread that started it exits.
func killOnParentExit(cmd *exec.Cmd) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
}
