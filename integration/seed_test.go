package integration

import (
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// newSeed returns and logs the seed of a test's random data. It is fixed in make test and make check, which must not fail by chance.
func newSeed(t testing.TB) uint64 {
	t.Helper()
	seed := long.Or(uint64(time.Now().UnixNano()), 1)
	t.Log("seed", seed)
	return seed
}
