// Package integration tests the real binary as a process, through its sockets, signals and files. Where Redis defines the expected
// behavior, a real redis-server gets the same commands.
//
// Every process that a test starts is killed by its PID when the test ends, and also dies with the test binary. Every wait has a timeout,
// and waits for a condition instead of a fixed time.
package integration

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
)

// larderProgram is the path of the binary under test, built once for all tests.
var larderProgram string

func TestMain(m *testing.M) {
	redis.SetLogger(discardLogger{})
	os.Exit(run(m))
}

// discardLogger prevents go-redis from logging an error for every server that a test kills.
type discardLogger struct{}

func (discardLogger) Printf(context.Context, string, ...any) {}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "larder-integration-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	// A test that gives up its privileges must still be able to run the binary.
	if err := os.Chmod(dir, 0o755); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	os.Setenv("LC_ALL", "C")               // determines the order of redis-server's SORT ALPHA
	os.Setenv("GORACE", "halt_on_error=1") // with make race, the server binary is also built with the race detector
	if larderProgram, err = nodes.Build(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}
