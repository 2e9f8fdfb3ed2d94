//go:build !unix

package commands

import "runtime"

// systemName returns the os field of INFO.
func systemName() string { return runtime.GOOS + " " + runtime.GOARCH }

// CPUUse returns nil, because CPU times are not available on this platform.
func CPUUse() []cpuTime { return nil }
