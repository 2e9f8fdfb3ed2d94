package front

import "golang.org/x/sys/unix"

// populate prefaults the pages of b, which are about to be written; that is faster than faulting them in one by one.
// Before Linux 5.14 the call fails, and the pages are faulted in on first use.
func populate(b []byte) { _ = unix.Madvise(b, unix.MADV_POPULATE_WRITE) }
