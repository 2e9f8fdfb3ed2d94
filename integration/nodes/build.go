package nodes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/larder-db/larder/lock"
)

// Build returns the path of the larder binary for tests. If LARDER_PROGRAM is set, it is that absolute path. Otherwise Build
// compiles the binary into dir, with the race detector if LARDER_RACE=1, and with lock order checks if the tests have them.
func Build(dir string) (string, error) {
	if program := os.Getenv("LARDER_PROGRAM"); program != "" {
		return program, nil
	}
	program := filepath.Join(dir, "larder")
	args := []string{"build", "-o", program}
	if os.Getenv("LARDER_RACE") == "1" {
		args = append(args, "-race")
	}
	if lock.Checked {
		args = append(args, "-tags", "lockorder")
	}
	build := exec.Command("go", append(args, "github.com/larder-db/larder/cmd/larder")...)
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building larder: %w\n%s", err, out)
	}
	return program, nil
}

// Main is the body of a TestMain. It stores the result of Build in program, runs the tests, and returns their exit code.
func Main(m *testing.M, program *string) int {
	dir, err := os.MkdirTemp("", "larder-build-")
	if err == nil {
		defer os.RemoveAll(dir)
		err = os.Chmod(dir, 0o755) // a test that gives up its privileges must still be able to run the binary
	}
	if err == nil {
		*program, err = Build(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}
