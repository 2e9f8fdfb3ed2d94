package demo

import "syscall"

// childAttributes keeps the terminal's signals from a node, and ends the node even if the demo is killed.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
