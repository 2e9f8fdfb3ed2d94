package race

import (
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// Alone is the first step of a test that has only one goroutine work at a time. The race detector would find nothing in it, so
// make test-all, which runs the package without it besides, skips the test there.
func Alone(t testing.TB) {
	t.Helper()
	if Enabled && long.All() {
		t.Skip("one goroutine does it all: there is nothing to find for the race detector")
	}
}
