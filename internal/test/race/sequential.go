package race

import (
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// SkipSequential marks a test without concurrency, and should be its first call. The race detector cannot find anything in such
// a test, so it is skipped in the race stage of make test-all, which also runs the package without the detector.
func SkipSequential(t testing.TB) {
	t.Helper()
	if Enabled && long.All() {
		t.Skip("the test has no concurrency for the race detector to check")
	}
}
