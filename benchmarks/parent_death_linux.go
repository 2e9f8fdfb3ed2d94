package main

import (
	"os/exec"
	"syscall"
)

// killOnParentExit makes the kernel kill the child process if this program dies first.
func killOnParentExit(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
