//go:build !linux

package spawn

import "os/exec"

func onStarter(do func() error) error { return do() }

func killOnParentExit(*exec.Cmd) {}
