//go:build !linux

package main

import "os/exec"

func killOnParentExit(*exec.Cmd) {}
