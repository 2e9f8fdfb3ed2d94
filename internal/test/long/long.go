// Package long excludes slow tests, and those that depend on real time, from make test and make check.
package long

import (
	"os"
	"testing"
)

// All reports whether every test runs: make test-all sets LARDER_TEST_ALL=1.
func All() bool { return os.Getenv("LARDER_TEST_ALL") == "1" }

// Test is the first step of a test that only make test-all runs. The reason completes the sentence "It …".
func Test(t testing.TB, reason string) {
	t.Helper()
	if !All() {
		t.Skip("only make test-all runs this test: it ", reason)
	}
}

// Or returns full for make test-all, and short for make test. It also returns short with LARDER_TEST_SIZE=short, which
// make test-all sets when it repeats the unit tests under the race detector.
func Or[T any](full, short T) T {
	if All() && os.Getenv("LARDER_TEST_SIZE") != "short" {
		return full
	}
	return short
}
