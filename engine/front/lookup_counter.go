package front

import "sync/atomic"

// A LookupCounter lets a test count the searches for keys in the hash tables of all fronts of the process. Without a
// counter, a search costs one predictable branch.

// LookupCounter is nil except in tests. Set it before the first server starts.
var LookupCounter *atomic.Int64
