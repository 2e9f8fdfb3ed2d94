// Package spawn starts programs for tests. The system kills what it has started should the test program end first.
package spawn

import (
	"os"
	"os/exec"
	"testing"
)

// Program is the path of an installed program. Without it the test is skipped; under CI=true it fails.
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

// Start starts the process as cmd.Start does.
func Start(cmd *exec.Cmd) error { return Within(cmd, nil) }

// Within is Start within a function that prepares the process's thread, for example its network namespace; nil: none.
func Within(cmd *exec.Cmd, around func(start func() error) error) error {
	tieToUs(cmd)
	if around == nil {
		return onStarter(cmd.Start)
	}
	return onStarter(func() error { return around(cmd.Start) })
}
