//go:build !linux && !darwin

package lardertest

import (
	"errors"
	"runtime"
)

var errUnsupported = errors.New("Larder does not run on " + runtime.GOOS + ": run these tests on Linux, in WSL or on macOS")

type disk = *struct{}

func newDisk() disk { return nil }

func (*Node) checkDirectives() error { return errUnsupported }

func (*Node) run(*process) error { return errUnsupported }
