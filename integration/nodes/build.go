package nodes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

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
