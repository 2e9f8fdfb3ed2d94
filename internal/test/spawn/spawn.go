// Package spawn starts child processes for tests. On Linux, the kernel kills them if the test binary exits first.
package spawn

import (
	"os"
	"os/exec"
	"testing"
)

// Program returns the path of an installed program. If it is missing, the test is skipped, or fails with CI=true.
func Program(t testing.TB, name string) string {
	t.Helper()
	program, err := exec.LookPath(name)
	if err == nil {
		return program
	}
	if os.Getenv("CI") == "true" {
		t.Fatalf("no %s in PATH: make tools installs it", name)
	}
	t.Skipf("no %s in PATH: make tools installs it", name)
	return ""
}

// Start is like cmd.Start, but ties the child's lifetime to the test binary.
func Start(cmd *exec.Cmd) error { return StartWithin(cmd, nil) }

// StartWithin is like Start, but lets around, if not nil, prepare the starting thread, for example by entering a network namespace.
func StartWithin(cmd *exec.Cmd, around func(start func() error) error) error {
	killOnParentExit(cmd)
	if around == nil {
		return onStarter(cmd.Start)
	}
	return onStarter(func() error { return around(cmd.Start) })
}
