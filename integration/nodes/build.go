package nodes

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/lock"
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

// LastRelease is the commit of the last release, 0.14.0.
const LastRelease = "0b84312e"

// BuildRelease returns the server binary of a release. It skips the test if the Git history lacks its commit.
// If LARDER_LAST_RELEASE is set, it is the absolute path of the binary of LastRelease.
func BuildRelease(t testing.TB, commit string) string {
	t.Helper()
	if program := os.Getenv("LARDER_LAST_RELEASE"); program != "" && commit == LastRelease {
		return program
	}
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/larder-db/larder").Output()
	if err != nil {
		t.Fatalf("find the module's directory: %v", err)
	}
	var stderr strings.Builder
	build := exec.Command(filepath.Join(strings.TrimSpace(string(root)), "scripts", "build-released.sh"), commit)
	build.Stderr = &stderr
	out, err := build.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 3 {
		t.Skip(stderr.String())
	}
	if err != nil {
		t.Fatalf("build %s: %v\n%s", commit, err, stderr.String())
	}
	return strings.TrimSpace(string(out))
}
