package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

// cpuLine is the line of output with which measure passes a CPU time to record.
const cpuLine = "testreport: %f CPU seconds\n"

// measure runs a command, and then prints its CPU time, which includes that of the child processes that it has waited for.
func measure(command []string, out io.Writer) error {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout = out
	cmd.Stderr = os.Stderr

	// go test sends SIGQUIT to get the stacks of a binary that hangs.
	quit := make(chan os.Signal, 1)
	signal.Notify(quit, syscall.SIGQUIT)
	defer signal.Stop(quit)

	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan error)
	go func() { exited <- cmd.Wait() }()
	for {
		select {
		case <-quit:
			_ = cmd.Process.Signal(syscall.SIGQUIT) // fails only if the process has exited
		case err := <-exited:
			if state := cmd.ProcessState; state != nil {
				fmt.Fprintf(out, cpuLine, (state.UserTime() + state.SystemTime()).Seconds())
			}
			return err
		}
	}
}

// parseCPULine returns the CPU time in a line that measure has printed.
func parseCPULine(line string) (seconds float64, ok bool) {
	_, err := fmt.Sscanf(line, cpuLine, &seconds)
	return seconds, err == nil
}
