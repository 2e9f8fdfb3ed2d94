//go:build !linux

package demo

import "syscall"

// childAttributes keeps the terminal's signals from a node.
func childAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
