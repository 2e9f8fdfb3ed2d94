package long

import (
	"testing"
)

// SkipSequentialUnderRace marks a test without concurrency, and should be its first call. The race detector cannot find anything in such
// a test, so it is skipped in the race stage of make test-all, which also runs the package without the detector.
func SkipSequentialUnderRace(t testing.TB) {
	t.Helper()
	if RaceEnabled && All() {
		t.Skip("the test has no concurrency for the race detector to check")
	}
}
