// Package panics turns the panic of a command into an error, so that a bug in a run that changes nothing does not end the process.
// In tests, and in the servers that they build, such a panic still does.
package panics

import (
	"errors"
	"fmt"
	"log/slog"
	"math/bits"
	"runtime/debug"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/internal/lock"
)

// Err is wrapped by the error of a command that has panicked.
var Err = errors.New("internal error")

// Reply is the error reply to a read that has panicked.
const Reply = "ERR internal error: the command has had no effect. This is a bug; please report the stack trace in the server's log"

// alwaysLogged is the number of contained panics that are all logged. Later ones are logged if their number is a power of
// two, because a client can repeat its command.
const alwaysLogged = 16

var (
	contained atomic.Uint64
	tolerated atomic.Bool
)

// Report logs the stack of a recovered value, and returns its error. It must be called by the deferred function that has
// recovered the value.
func Report(log *slog.Logger, value any) error {
	log.Error("a command has panicked", "panic", fmt.Sprint(value), "stack", string(debug.Stack()))
	return errorOf(value)
}

// Contain is Report for a caller that continues afterwards.
func Contain(log *slog.Logger, value any) error {
	if (testing.Testing() || lock.Checked) && !tolerated.Load() {
		panic(value)
	}
	if n := contained.Add(1); n > alwaysLogged && bits.OnesCount64(n) > 1 {
		return errorOf(value)
	}
	return Report(log, value)
}

func errorOf(value any) error { return fmt.Errorf("%w: panic: %v", Err, value) }

// Tolerate makes Contain behave as in a release, until the returned function is called. It is for the tests of that behavior.
func Tolerate() (end func()) {
	tolerated.Store(true)
	contained.Store(0)
	return func() { tolerated.Store(false) }
}
