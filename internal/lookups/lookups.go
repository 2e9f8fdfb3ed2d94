// Package lookups lets a test count the searches for keys in the hash tables of all fronts of the process. Without a
// counter, a search costs one predictable branch.
package lookups

import "sync/atomic"

// Counter is nil except in tests. Set it before the first server starts.
var Counter *atomic.Int64
