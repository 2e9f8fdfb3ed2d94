package race

import "github.com/larder-db/larder/internal/test/long"

// Size is like long.Or, but also returns short under the race detector. It is for tests whose full form only runs the
// same goroutines on more data. make test-all runs that form without the detector.
func Size[T any](full, short T) T {
	if Enabled {
		return short
	}
	return long.Or(full, short)
}
