// Package long chooses which tests run, and at which size.
//
//	run                  size                         skipped
//	make test (-short)   the small one of Shrink      Costly and Test
//	make check, go test  the usual one                Test
//	make test-all        the full one of Or           none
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

// Or returns full for make test-all, and otherwise short. It also returns short with LARDER_TEST_SIZE=short, which
// make test-all sets when it repeats the unit tests under the race detector.
func Or[T any](full, short T) T {
	if All() && os.Getenv("LARDER_TEST_SIZE") != "short" {
		return full
	}
	return short
}

// Shrink returns small for make test, which passes -short, and otherwise usual. It must not initialize a package-level variable,
// because the flags are not parsed by then.
func Shrink[T any](usual, small T) T {
	if isQuick() {
		return small
	}
	return usual
}

// Costly is the first step of a test that has no small size, so that make test leaves it to make check. The reason completes
// the sentence "It …".
func Costly(t testing.TB, reason string) {
	t.Helper()
	if isQuick() {
		t.Skip("make check runs this test: it ", reason)
	}
}

func isQuick() bool { return testing.Short() && !All() }
