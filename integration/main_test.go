// Package integration tests the real binary as a process, through its sockets, signals and files. Where Redis defines the expected
// behavior, a real redis-server gets the same commands.
//
// Package nodes runs the processes. Every wait has a timeout, and waits for a condition instead of a fixed time.
package integration

import (
	"context"
	"os"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
)

// larderProgram is the path of the binary under test, built once for all tests.
var larderProgram string

func TestMain(m *testing.M) {
	redis.SetLogger(discardLogger{})
	os.Setenv("LC_ALL", "C")               // determines the order of redis-server's SORT ALPHA
	os.Setenv("GORACE", "halt_on_error=1") // for a server that is built with the race detector
	os.Exit(nodes.Main(m, &larderProgram))
}

// discardLogger prevents go-redis from logging an error for every server that a test kills.
type discardLogger struct{}

func (discardLogger) Printf(context.Context, string, ...any) {}
