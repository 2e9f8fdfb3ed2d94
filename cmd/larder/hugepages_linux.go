package main

import "golang.org/x/sys/unix"

// disableHugePages disables transparent huge pages for this process. If they are always enabled, the kernel collapses
// released memory into huge pages again within minutes.
func disableHugePages() { _ = unix.Prctl(unix.PR_SET_THP_DISABLE, 1, 0, 0, 0) } // best effort
